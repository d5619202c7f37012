//! A gateway on loopback, between raw TCP clients and backends that each test plays itself.

mod authentication;
mod backend_tls;
mod failures;
mod leniency;
mod limits;
mod observation;
mod patterns;
mod protocols;
mod routing;
mod rules;

use std::sync::atomic::{AtomicU16, Ordering::Relaxed};

use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};

use super::*;

const GET: &str = "GET / HTTP/1.1\nhost: a.test\n\n";
const POST: &str = "POST / HTTP/1.1\nhost: a.test\ncontent-length: 1\n\nx";
const NO_CONTENT: &str = "HTTP/1.1 204 No Content\n\n";

/// An unused port on a loopback address that only this process uses.
fn free_address() -> SocketAddr {
    static PORT: AtomicU16 = AtomicU16::new(23_100);
    let [_, a, b, c] = std::process::id().to_be_bytes();
    let mut all =
        std::iter::repeat_with(|| SocketAddr::from(([127, 128 | a, b, c], PORT.fetch_add(1, Relaxed))));
    all.find(|address| std::net::TcpListener::bind(address).is_ok()).unwrap()
}

fn start(config: Config, routes: Vec<Route>) -> Gateway {
    let config = Config { http: Some(free_address()), https: Some(free_address()), ..config };
    let gateway =
        Gateway::start(config, Box::new(|_| None), &TaskGroup::new("test", |failure| panic!("{failure}")));
    gateway.set_routes(routes, &BTreeSet::new());
    gateway
}

fn route(tasks: &[&Task]) -> Route {
    Route {
        host: "a.test".into(),
        backends: tasks.iter().map(|task| task.backend).collect(),
        ..Route::default()
    }
}

/// A route to one task, with rules as in a job file.
fn ruled(task: &Task, rules: serde_json::Value) -> Route {
    Route { rules: serde_json::from_value(rules).unwrap(), ..route(&[task]) }
}

/// A request with further header lines, each with its line feed.
fn get(target: &str, headers: &str) -> String {
    format!("GET {target} HTTP/1.1\nhost: a.test\n{headers}\n")
}

async fn status_of(gateway: &Gateway, request: &str) -> u16 {
    status(&mut send(gateway, request).await).await
}

/// The head of a request as the task gets it, and that of its `response` as the client does.
async fn exchange(gateway: &Gateway, request: &str, task: &Task, response: &str) -> (String, String) {
    let mut client = send(gateway, request).await;
    let forwarded = task.respond(response).await;
    (forwarded, head(&mut client).await)
}

struct Task {
    listener: TcpListener,
    backend: Backend,
}

impl Task {
    async fn on(node: u64) -> Self {
        let address = free_address();
        Self { listener: TcpListener::bind(address).await.unwrap(), backend: Backend { address, node } }
    }

    /// The next connection, and the head of its first request.
    async fn accept(&self) -> (TcpStream, String) {
        let (mut stream, _) = soon(self.listener.accept()).await.unwrap();
        let head = head(&mut stream).await;
        (stream, head)
    }

    /// Responds to the next request and closes its connection. Returns the head of the request.
    async fn respond(&self, response: &str) -> String {
        let (mut stream, head) = self.accept().await;
        write(&mut stream, &response.replacen('\n', "\nconnection: close\n", 1)).await;
        head
    }

    /// Makes its kernel ignore attempts to connect, for as long as the result fills its backlog.
    async fn drop_connections(&self) -> TcpStream {
        socket2::SockRef::from(&self.listener).listen(0).unwrap();
        TcpStream::connect(self.backend.address).await.unwrap()
    }

    fn has_no_connection(&self) -> bool {
        futures::FutureExt::now_or_never(self.listener.accept()).is_none()
    }
}

async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(20), future).await.unwrap()
}

async fn send(gateway: &Gateway, text: &str) -> TcpStream {
    let mut stream = TcpStream::connect(gateway.0.config.http.unwrap()).await.unwrap();
    write(&mut stream, text).await;
    stream
}

async fn write(stream: &mut TcpStream, text: &str) {
    stream.write_all(text.replace('\n', "\r\n").as_bytes()).await.unwrap();
}

/// Reads up to `end`, or to the end of the stream, without carriage returns.
async fn read(stream: &mut (dyn AsyncRead + Unpin), end: &str) -> String {
    let mut text = String::new();
    while !text.ends_with(end)
        && let Ok(byte) = soon(stream.read_u8()).await
    {
        text.extend((byte != b'\r').then_some(char::from(byte)));
    }
    text
}

async fn head(stream: &mut TcpStream) -> String {
    read(stream, "\n\n").await
}

async fn status(stream: &mut TcpStream) -> u16 {
    head(stream).await[9..12].parse().unwrap()
}

/// The lines of a head, sorted.
fn lines(head: &str) -> Vec<&str> {
    head.trim().lines().collect::<BTreeSet<_>>().into_iter().collect()
}
