//! A closed-loop HTTPS load generator, so that different systems are measured with the same client.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures::stream::{FuturesUnordered, TryStreamExt as _};
use http_body_util::{BodyExt as _, Full};
use hyper::Request;
use hyper_util::rt::TokioIo;
use quorate_base::Clock;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde::Deserialize;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::check::durations::Spans;

/// Timeout of the whole load.
const LIMIT: Duration = Duration::from_secs(150);

/// The POST requests to send.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Load {
    address: SocketAddr,
    ca: PathBuf,
    /// A PEM file with the client's certificate and key.
    identity: Option<PathBuf>,
    path: String,
    headers: BTreeMap<String, String>,
    /// Each `{n}` is replaced by the number of the request.
    body: String,
    /// Each has one connection and one request in flight.
    clients: usize,
    requests: u64,
}

/// Reads a load as JSON from standard input, sends it, and prints its duration and latencies in seconds as JSON.
///
/// # Errors
/// The input is invalid, or any request fails.
pub fn run() -> Result<()> {
    let load: Load = serde_json::from_reader(std::io::stdin()).context("invalid load on standard input")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let measured = runtime.block_on(async { tokio::time::timeout(LIMIT, Box::pin(load.measure())).await });
    let (elapsed, spans) = measured.context("the load timed out")??;
    let [p50, p99] = [50, 99].map(|percent| spans.percentile(percent).as_secs_f64());
    println!("{}", serde_json::json!({"elapsed": elapsed.as_secs_f64(), "p50": p50, "p99": p99}));
    Ok(())
}

impl Load {
    fn connector(&self) -> Result<TlsConnector> {
        let mut roots = RootCertStore::empty();
        for root in CertificateDer::pem_file_iter(&self.ca)? {
            roots.add(root?)?;
        }
        #[allow(deprecated, reason = "ring is the only provider in the workspace")]
        let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let builder = builder.with_safe_default_protocol_versions()?.with_root_certificates(roots);
        let mut config = match &self.identity {
            Some(file) => builder.with_client_auth_cert(
                vec![CertificateDer::from_pem_file(file)?],
                PrivateKeyDer::from_pem_file(file)?,
            )?,
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(TlsConnector::from(Arc::new(config)))
    }

    /// The clock starts once every client is connected.
    async fn measure(&self) -> Result<(Duration, Spans)> {
        let connector = self.connector().context("cannot load the certificates")?;
        let clock = Clock::system();
        let next = AtomicU64::new(0);
        let clients = FuturesUnordered::new();
        for _ in 0..self.clients {
            let stream = TcpStream::connect(self.address).await?;
            stream.set_nodelay(true)?;
            let stream = connector.connect(ServerName::from(self.address.ip()), stream).await?;
            clients.push(self.client(Box::new(stream), &next));
        }
        let began = clock.monotonic();
        let spans: Vec<Vec<Duration>> = clients.try_collect().await?;
        Ok((clock.monotonic().since(began), spans.into_iter().flatten().collect()))
    }

    async fn client(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        next: &AtomicU64,
    ) -> Result<Vec<Duration>> {
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake::<_, Full<Bytes>>(TokioIo::new(stream)).await?;
        let requests = async {
            let clock = Clock::system();
            let mut spans = Vec::new();
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= self.requests {
                    return anyhow::Ok(spans);
                }
                let began = clock.monotonic();
                sender.ready().await?;
                let (head, body) = sender.send_request(self.request(number)?).await?.into_parts();
                let body = body.collect().await?.to_bytes();
                ensure!(head.status.is_success(), "{}: {}", head.status, String::from_utf8_lossy(&body));
                spans.push(clock.monotonic().since(began));
            }
        };
        tokio::select! {
            biased;
            spans = requests => spans,
            Err(error) = connection => Err(error.into()),
        }
    }

    fn request(&self, number: u64) -> Result<Request<Full<Bytes>>> {
        let mut request = Request::post(self.path.as_str()).header("host", self.address.to_string());
        for (name, value) in &self.headers {
            request = request.header(name.as_str(), value.as_str());
        }
        Ok(request.body(Full::new(Bytes::from(self.body.replace("{n}", &number.to_string()))))?)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Sends two requests to a server that expects them in order and responds with these statuses.
    async fn exchange(statuses: [u16; 2]) -> Result<Vec<Duration>> {
        let load = serde_json::json!({
            "address": "127.0.0.1:1", "ca": "", "path": "/", "headers": {}, "body": "job-{n};",
            "clients": 1, "requests": 2,
        });
        let load = serde_json::from_value::<Load>(load).unwrap();
        let next = AtomicU64::new(0);
        let (near, mut far) = tokio::io::duplex(1024);
        let server = async {
            for (number, status) in statuses.into_iter().enumerate() {
                let mut request = Vec::new();
                while !request.ends_with(b";") {
                    request.push(far.read_u8().await.unwrap());
                }
                assert!(request.ends_with(format!("job-{number};").as_bytes()));
                let response = format!("HTTP/1.1 {status} X\r\ncontent-length: 3\r\n\r\nwhy");
                far.write_all(response.as_bytes()).await.unwrap();
            }
        };
        tokio::join!(Box::pin(load.client(near, &next)), server).0
    }

    #[tokio::test]
    async fn requests_are_numbered_and_a_rejected_one_fails_the_load() {
        assert_eq!(exchange([200, 201]).await.unwrap().len(), 2);
        assert_eq!(exchange([200, 429]).await.unwrap_err().to_string(), "429 Too Many Requests: why");
    }
}
