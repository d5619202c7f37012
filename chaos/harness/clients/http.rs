//! A minimal HTTP/1.1 client.

use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Request timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends a GET request and returns the status and body.
///
/// # Errors
/// No complete response arrives in time.
pub async fn get(address: &str, path: &str) -> Result<(u16, String)> {
    ask(address, format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n")).await
}

/// Sends JSON to `path`: the status and the body.
///
/// # Errors
/// No complete response arrives in time.
pub async fn post(address: &str, path: &str, json: &str) -> Result<(u16, String)> {
    let head = format!("POST {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n");
    let body = format!("Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{json}", json.len());
    ask(address, head + &body).await
}

/// Sends a GET request over an open connection. It uses HTTP/1.0, so that the body is not chunked.
///
/// # Errors
/// No complete response arrives in time.
pub async fn get_over(stream: impl AsyncRead + AsyncWrite + Unpin, path: &str) -> Result<(u16, String)> {
    exchange(async { Ok(stream) }, format!("GET {path} HTTP/1.0\r\n\r\n")).await
}

async fn ask(address: &str, request: String) -> Result<(u16, String)> {
    exchange(TcpStream::connect(address), request).await.with_context(|| format!("request to {address}"))
}

async fn exchange<S: AsyncRead + AsyncWrite + Unpin>(
    connect: impl Future<Output = std::io::Result<S>>,
    request: String,
) -> Result<(u16, String)> {
    let response = async {
        let mut stream = connect.await?;
        stream.write_all(request.as_bytes()).await?;
        let mut response = Vec::new();
        stream.read_to_end(&mut response).await?;
        Ok::<_, std::io::Error>(String::from_utf8_lossy(&response).into_owned())
    };
    let response = tokio::time::timeout(REQUEST_TIMEOUT, response).await.context("timed out")??;
    parse(&response).with_context(|| format!("invalid HTTP response: {response:?}"))
}

fn parse(response: &str) -> Option<(u16, String)> {
    let (head, body) = response.split_once("\r\n\r\n")?;
    Some((head.strip_prefix("HTTP/1.")?.get(2..5)?.parse().ok()?, body.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_has_a_status_and_a_body() {
        let response = "HTTP/1.1 404 Not Found\r\nserver: x\r\n\r\n{}";
        assert_eq!(parse(response), Some((404, "{}".to_owned())));
        assert_eq!(parse("PRI * HTTP/2.0\r\n\r\n"), None);
    }
}
