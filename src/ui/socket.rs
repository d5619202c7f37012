//! The server side of the UI's WebSockets, for a manager and for `quorate ui`.
//!
//! A browser cannot stream a request body, as a terminal must, and opens only six HTTP/1.1 connections to a host. A socket
//! at `/api/socket/SERVICE/METHOD` therefore carries one streaming call of the Connect protocol:
//!
//! | Sender | Message | Content |
//! |---|---|---|
//! | Page | text, first | The call's headers as a JSON object, which keeps the token out of the URL |
//! | Page | binary | A part of the request body. An empty one ends it |
//! | Server | binary | A part of the response body |
//! | Page | text | Acknowledges one part. Without this, fast output would pile up in the browser |
//! | Server | text | The JSON error of a call that was refused before its stream began |
//!
//! The call is served like any other, with the same authentication, limits, audit and revocation.

use std::{collections::BTreeMap, convert::Infallible, time::Duration};

use axum::{
    body::{Body, Bytes},
    extract::Request,
    http::{HeaderMap, HeaderValue, Method, StatusCode, Version, header, request::Parts},
    response::{IntoResponse as _, Response},
};
use futures::{Sink, SinkExt as _, Stream, StreamExt as _};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::{Semaphore, mpsc},
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        Error, Message,
        handshake::derive_accept_key,
        protocol::{Role, WebSocketConfig},
    },
};

/// The route.
pub const PATH: &str = "/api/socket/{*method}";
/// A number that the page increases to reach another manager through `quorate ui`.
pub const FAILOVERS: &str = "quorate-failovers";

const PREFIX: &str = "/api/socket";
/// The headers that the page may set.
const PAGE_HEADERS: [&str; 2] = ["authorization", FAILOVERS];
const MAX_MESSAGE_BYTES: usize = 32 << 10;
/// The parts of input that may wait for the command. They hold the largest paste that the page sends, so that its
/// acknowledgements are not stuck behind it.
const MAX_QUEUED_PARTS: usize = 32;
const MAX_UNACKNOWLEDGED_PARTS: usize = 16;
/// The time limit for the first message, and for closing.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Keeps proxies from closing an idle session, and finds a closed page whose last messages are stuck behind its input.
const PING_INTERVAL: Duration = Duration::from_secs(20);

/// Whether the request comes from a page of the host that it is sent to. Browsers let any page open a WebSocket.
pub fn is_same_origin(headers: &HeaderMap, is_tls: bool) -> bool {
    let text = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    let origin = text(header::ORIGIN).and_then(|origin| origin.split_once("://"));
    let Some(((scheme, authority), host)) = origin.zip(text(header::HOST)) else { return false };
    // A proxy may have terminated TLS.
    let is_scheme_allowed = scheme == "https" || (scheme == "http" && !is_tls);
    is_scheme_allowed && authority.eq_ignore_ascii_case(host)
}

/// The response that switches to the WebSocket protocol.
///
/// # Errors
/// Why the request is no WebSocket handshake.
pub fn accept(handshake: &Parts) -> Result<Response, &'static str> {
    let has = |name, expected: &str| {
        let value = handshake.headers.get(name);
        value.is_some_and(|value: &HeaderValue| value.as_bytes().eq_ignore_ascii_case(expected.as_bytes()))
    };
    let is_upgrade = handshake.method == Method::GET
        && handshake.version == Version::HTTP_11
        && has(header::UPGRADE, "websocket")
        && has(header::SEC_WEBSOCKET_VERSION, "13");
    let key = handshake.headers.get(header::SEC_WEBSOCKET_KEY).filter(|_| is_upgrade);
    let key =
        key.ok_or("expected a WebSocket handshake over HTTP/1.1: a proxy must pass the Upgrade header on")?;
    let proof = derive_accept_key(key.as_bytes());
    let headers = [
        (header::CONNECTION, "upgrade"),
        (header::UPGRADE, "websocket"),
        (header::SEC_WEBSOCKET_ACCEPT, proof.as_str()),
    ];
    Ok((StatusCode::SWITCHING_PROTOCOLS, headers).into_response())
}

/// Has `serve` respond to the call on an accepted socket. Returns when either side ends it.
pub async fn bridge<F: Future<Output = Response>>(
    io: impl AsyncRead + AsyncWrite + Unpin,
    handshake: Parts,
    serve: impl FnOnce(Request) -> F,
) {
    let config = WebSocketConfig::default()
        .read_buffer_size(4 << 10)
        .max_message_size(Some(MAX_MESSAGE_BYTES))
        .max_frame_size(Some(MAX_MESSAGE_BYTES));
    let (mut outgoing, mut incoming) =
        WebSocketStream::from_raw_socket(io, Role::Server, Some(config)).await.split();
    let Ok(Some(Ok(Message::Text(headers)))) = timeout(HANDSHAKE_TIMEOUT, incoming.next()).await else {
        return;
    };
    let (input, body) = mpsc::channel(MAX_QUEUED_PARTS);
    let body = Body::from_stream(ReceiverStream::new(body).map(Ok::<Bytes, Infallible>));
    let Some(request) = call(handshake, &headers, body) else { return };
    let window = Semaphore::new(MAX_UNACKNOWLEDGED_PARTS);
    // Dropping the response ends the call.
    tokio::select! {
        () = receive(&mut incoming, input, &window) => {}
        _ended = async { send(&mut outgoing, serve(request).await, &window).await } => {}
    }
    // Closing with unread acknowledgements would reset the connection, and discard the last output.
    let close = async {
        outgoing.close().await?;
        while incoming.next().await.transpose()?.is_some() {}
        Ok::<(), Error>(())
    };
    let _page_may_be_gone = timeout(HANDSHAKE_TIMEOUT, close).await;
}

/// The call, on the connection and host of the handshake. `None` if the headers are malformed.
fn call(mut handshake: Parts, headers: &str, body: Body) -> Option<Request> {
    let sent: BTreeMap<String, String> = serde_json::from_str(headers).ok()?;
    let mut headers = HeaderMap::new();
    for name in PAGE_HEADERS {
        if let Some(value) = sent.get(name) {
            headers.insert(name, value.parse().ok()?);
        }
    }
    headers.extend(handshake.headers.remove(header::HOST).map(|host| (header::HOST, host)));
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/connect+json"));
    handshake.headers = headers;
    handshake.method = Method::POST;
    handshake.uri = handshake.uri.path().strip_prefix(PREFIX)?.parse().ok()?;
    Some(Request::from_parts(handshake, body))
}

async fn receive(
    socket: &mut (impl Stream<Item = Result<Message, Error>> + Unpin),
    input: mpsc::Sender<Bytes>,
    window: &Semaphore,
) {
    let mut input = Some(input);
    while let Some(Ok(message)) = socket.next().await {
        match message {
            Message::Binary(part) if part.is_empty() => input = None,
            Message::Binary(part) => {
                let Some(input) = &input else { return };
                let _the_response_says_why = input.send(part).await;
            }
            Message::Text(_) if window.available_permits() < MAX_UNACKNOWLEDGED_PARTS => {
                window.add_permits(1)
            }
            Message::Close(_) => return,
            _ => {}
        }
    }
}

async fn send(
    socket: &mut (impl Sink<Message, Error = Error> + Unpin),
    response: Response,
    window: &Semaphore,
) -> Result<(), Error> {
    if response.status() != StatusCode::OK {
        let error = axum::body::to_bytes(response.into_body(), MAX_MESSAGE_BYTES).await.unwrap_or_default();
        return socket.send(Message::text(String::from_utf8_lossy(&error).into_owned())).await;
    }
    let mut parts = response.into_body().into_data_stream();
    loop {
        let next = async {
            let permit = window.acquire().await.ok()?;
            let part = parts.next().await?.ok()?;
            permit.forget();
            Some(part)
        };
        match timeout(PING_INTERVAL, next).await {
            Ok(Some(part)) => socket.send(Message::Binary(part)).await?,
            Ok(None) => return Ok(()),
            Err(_idle) => socket.send(Message::Ping(Bytes::new())).await?,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::DuplexStream;

    use super::*;

    fn handshake(origin: &str) -> Parts {
        let request = Request::get("/api/socket/quorate.api.v1.TaskService/Exec")
            .header(header::HOST, "m1.test:7420")
            .header(header::ORIGIN, origin)
            .header(header::UPGRADE, "websocket")
            .header(header::SEC_WEBSOCKET_VERSION, "13")
            .header(header::SEC_WEBSOCKET_KEY, "dGhlIHNhbXBsZSBub25jZQ==");
        request.body(()).unwrap().into_parts().0
    }

    /// Runs `page` against a bridge to `serve`, after the first message.
    async fn session<F: Future<Output = Response>>(
        serve: impl FnOnce(Request) -> F,
        page: impl AsyncFnOnce(WebSocketStream<DuplexStream>),
    ) {
        let (server, client) = tokio::io::duplex(1 << 16);
        let mut socket = WebSocketStream::from_raw_socket(client, Role::Client, None).await;
        socket.send(Message::text(r#"{"authorization": "Bearer a", "quorate-caller": "b"}"#)).await.unwrap();
        tokio::join!(bridge(server, handshake("https://m1.test:7420"), serve), page(socket));
    }

    #[test]
    fn only_a_page_of_the_same_host_is_the_same_origin() {
        for (origin, is_tls, expected) in [
            ("https://m1.test:7420", true, true),
            ("http://m1.test:7420", false, true),
            ("http://m1.test:7420", true, false),
            ("https://m1.test:7421", true, false),
            ("https://m1.test:7420.example.test", true, false),
            ("null", false, false),
        ] {
            assert_eq!(is_same_origin(&handshake(origin).headers, is_tls), expected, "{origin}");
        }
        assert!(!is_same_origin(&HeaderMap::new(), false));
    }

    #[test]
    fn the_handshake_is_that_of_rfc_6455() {
        let mut request = handshake("");
        let response = accept(&request).unwrap();
        assert_eq!(response.headers()[header::SEC_WEBSOCKET_ACCEPT], "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
        request.headers.remove(header::UPGRADE);
        assert!(accept(&request).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn output_waits_for_acknowledgements_and_the_page_sets_only_its_own_headers() {
        let echo = async |request: Request| {
            let names: Vec<&str> = request.headers().keys().map(|name| name.as_str()).collect();
            assert_eq!(names, ["authorization", "host", "content-type"]);
            assert_eq!(request.uri(), "/quorate.api.v1.TaskService/Exec");
            Response::new(request.into_body())
        };
        session(echo, async |mut socket| {
            for _ in 0..=MAX_UNACKNOWLEDGED_PARTS {
                socket.send(Message::binary("x")).await.unwrap();
            }
            for _ in 0..MAX_UNACKNOWLEDGED_PARTS {
                assert_eq!(socket.next().await.unwrap().unwrap(), Message::binary("x"));
            }
            assert!(timeout(Duration::from_secs(1), socket.next()).await.is_err());
            socket.send(Message::text("")).await.unwrap();
            assert_eq!(socket.next().await.unwrap().unwrap(), Message::binary("x"));
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn the_call_ends_when_a_page_leaves_while_both_directions_are_full() {
        let echo = async |request: Request| Response::new(request.into_body());
        let ended = session(echo, async |mut socket| {
            for _ in 0..2 * (MAX_UNACKNOWLEDGED_PARTS + MAX_QUEUED_PARTS) {
                socket.send(Message::binary("x")).await.unwrap();
            }
            for _ in 0..MAX_UNACKNOWLEDGED_PARTS {
                assert_eq!(socket.next().await.unwrap().unwrap(), Message::binary("x"));
            }
        });
        assert!(timeout(3 * PING_INTERVAL, ended).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_arrives_as_text() {
        let refuse = async |_: Request| (StatusCode::UNAUTHORIZED, "{}").into_response();
        session(refuse, async |mut socket| {
            assert_eq!(socket.next().await.unwrap().unwrap(), Message::text("{}"));
            assert!(socket.next().await.unwrap().unwrap().is_close());
        })
        .await;
    }
}
