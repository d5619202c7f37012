//! HTTP, TCP and gRPC probes. Each opens one connection to the task's own address: no DNS, proxy or redirect is used.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::FutureExt as _;
use http_body_util::{BodyExt as _, Empty};
use hyper::header::{ACCEPT, CONNECTION, HOST, USER_AGENT};
use hyper_util::rt::TokioIo;
use prost::bytes::Bytes;
use quorate_base::durable;
use quorate_model::options::{HttpProbe, Probe};
use quorate_model::{Name, Port, health};
use quorate_runtime::innermost;
use tokio::net::TcpStream;
use tonic::transport::Endpoint;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use super::{MAX_OUTPUT, with_output};
use crate::secrets::TaskSecrets;

/// How long to read a response's body. The status alone decides, but servers log an early disconnect as an error.
const BODY_TIMEOUT: Duration = Duration::from_millis(50);

/// Makes one attempt.
pub(super) async fn probe(
    probe: &Probe,
    ip: IpAddr,
    ports: &BTreeMap<Name, Port>,
    secrets: &TaskSecrets,
) -> Result<(), String> {
    let address = |port: &str| health::port(port, ports).map(|port| SocketAddr::new(ip, port));
    match probe {
        Probe { http: Some(http), .. } => get(address(&http.port)?, http, secrets).boxed().await,
        Probe { tcp: Some(tcp), .. } => connect(address(&tcp.port)?).await.map(drop),
        Probe { grpc: Some(grpc), .. } => {
            check(address(&grpc.port)?, grpc.service.clone(), secrets).boxed().await
        }
        _ => Err("unknown kind of probe: upgrade this agent".to_owned()),
    }
}

async fn connect(address: SocketAddr) -> Result<TcpStream, String> {
    let stream = TcpStream::connect(address).await;
    stream.map_err(|error| format!("cannot connect to {address}: {}", durable::error_text(&error)))
}

fn request(
    address: SocketAddr,
    path: &str,
    probe: &HttpProbe,
) -> hyper::http::Result<hyper::Request<Empty<Bytes>>> {
    let mut request = hyper::Request::get(path);
    for (name, value) in &probe.headers {
        // As text, only ASCII would be accepted.
        request = request.header(name, value.as_bytes());
    }
    let host = address.to_string();
    for (name, value) in
        [(HOST, host.as_str()), (USER_AGENT, "quorate-probe"), (ACCEPT, "*/*"), (CONNECTION, "close")]
    {
        if request.headers_ref().is_some_and(|headers| !headers.contains_key(&name)) {
            request = request.header(name, value);
        }
    }
    request.body(Empty::new())
}

async fn get(address: SocketAddr, probe: &HttpProbe, secrets: &TaskSecrets) -> Result<(), String> {
    let path = if probe.path.is_empty() { "/" } else { &probe.path };
    let failed = |error: hyper::Error| format!("GET {path}: {}", innermost(&error));
    let request = request(address, path, probe).map_err(|error| format!("GET {path}: {error}"))?;
    let stream = TokioIo::new(connect(address).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.map_err(failed)?;
    let exchange = async {
        let (head, mut body) = sender.send_request(request).await.map_err(failed)?.into_parts();
        let mut output = Vec::new();
        let read = async {
            while output.len() < MAX_OUTPUT
                && let Some(Ok(frame)) = body.frame().await
            {
                output.extend(frame.into_data().unwrap_or_default().iter().take(MAX_OUTPUT));
            }
        };
        let _unfinished = tokio::time::timeout(BODY_TIMEOUT, read).await;
        if head.status.is_success() || head.status.is_redirection() {
            return Ok(());
        }
        Err(with_output(format!("GET {path} returned {}", head.status.as_u16()), &output, secrets))
    };
    // The exchange reports the connection's errors.
    let driver = async move {
        drop(connection.await);
        std::future::pending().await
    };
    tokio::select! {
        biased;
        result = exchange => result,
        never = driver => never,
    }
}

async fn check(address: SocketAddr, service: String, secrets: &TaskSecrets) -> Result<(), String> {
    let failed =
        |error: tonic::transport::Error| format!("cannot connect to {address}: {}", innermost(&error));
    let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(failed)?;
    let mut client =
        HealthClient::new(endpoint.connect().await.map_err(failed)?).max_decoding_message_size(MAX_OUTPUT);
    match client.check(HealthCheckRequest { service }).await.map(|response| response.into_inner().status()) {
        Ok(ServingStatus::Serving) => Ok(()),
        Ok(other) => Err(format!("the health service reports {}", other.as_str_name())),
        Err(status) => {
            Err(with_output(format!("gRPC status {:?}", status.code()), status.message().as_bytes(), secrets))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    async fn attempt(spec: Value, address: SocketAddr) -> Result<(), String> {
        let ports = [("web".parse().unwrap(), Port { container: address.port(), ..Port::default() })].into();
        probe(&serde_json::from_value(spec).unwrap(), address.ip(), &ports, &TaskSecrets::default()).await
    }

    #[tokio::test]
    async fn http_is_judged_by_its_status_and_reaches_only_the_task() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let other = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let elsewhere = other.local_addr().unwrap().to_string();
        for (response, error) in [
            ("HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\nunfinished", None),
            (&format!("HTTP/1.1 302 Found\r\nLocation: http://{elsewhere}/\r\n\r\n"), None),
            ("HTTP/1.0 503 No\r\n\r\ndb\x1b[2J\ndown\n", Some("GET /a?b returned 503: db [2J down")),
            ("+PONG\r\n\r\n", Some("GET /a?b: invalid HTTP")),
        ] {
            let server = async {
                let mut stream = BufReader::new(listener.accept().await.unwrap().0);
                let mut head = String::new();
                while stream.read_line(&mut head).await.unwrap() > 2 {}
                stream.write_all(response.as_bytes()).await.unwrap();
                (head, stream)
            };
            let spec = json!({"http": {"port": "web", "path": "/a?b", "headers": {"Host": elsewhere}}});
            let (result, (head, _open)) = tokio::join!(attempt(spec, address), server);
            assert!(
                head.starts_with(&format!("GET /a?b HTTP/1.1\r\nhost: {elsewhere}\r\nuser-agent")),
                "{head}"
            );
            assert_eq!(result.is_err(), error.is_some(), "{result:?}");
            assert!(
                result.clone().err().unwrap_or_default().starts_with(error.unwrap_or_default()),
                "{result:?}"
            );
        }
        other.set_nonblocking(true).unwrap();
        assert!(other.accept().is_err());
    }

    #[test]
    fn a_header_may_have_any_letters() {
        let probe = serde_json::from_value(json!({"port": "web", "headers": {"X-Site": "Büro"}})).unwrap();
        let request = request("127.0.0.1:80".parse().unwrap(), "/", &probe).unwrap();
        assert_eq!(request.headers()["x-site"].as_bytes(), "Büro".as_bytes());
    }

    #[tokio::test]
    async fn grpc_asks_the_health_service_and_tcp_only_connects() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (reporter, service) = tonic_health::server::health_reporter();
        reporter.set_service_status("down", tonic_health::ServingStatus::NotServing).await;
        let incoming = tonic::transport::server::TcpIncoming::from(listener);
        let server = tonic::transport::Server::builder().add_service(service).serve_with_incoming(incoming);
        let probes = async {
            let grpc = |service: &str| attempt(json!({"grpc": {"port": "web", "service": service}}), address);
            assert_eq!(grpc("").await, Ok(()));
            assert_eq!(grpc("down").await.unwrap_err(), "the health service reports NOT_SERVING");
            assert!(grpc("other").await.unwrap_err().starts_with("gRPC status NotFound"));
            assert_eq!(attempt(json!({"tcp": {"port": "web"}}), address).await, Ok(()));
        };
        tokio::select! {
            ended = server => panic!("{ended:?}"),
            () = probes => {}
        }
        let closed = quorate_base::test_util::ReservedPort::new().unwrap().leak();
        for kind in ["http", "tcp", "grpc"] {
            let error = attempt(json!({kind: {"port": "web"}}), closed).await.unwrap_err();
            assert!(error.contains("Connection refused"), "{error}");
        }
    }
}
