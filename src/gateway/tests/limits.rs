use http_body_util::{BodyExt as _, Empty};
use hyper::{Request, client::conn::http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpSocket;

use super::*;

fn trusting_loopback(limits: Limits) -> Config {
    Config { limits, trusted_proxies: vec!["127.0.0.0/8".parse().unwrap()], ..Config::default() }
}

async fn get_from(gateway: &Gateway, source: &str) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::new(source.parse().unwrap(), 0)).unwrap();
    let mut stream = socket.connect(gateway.0.config.http.unwrap()).await.unwrap();
    write(&mut stream, GET).await;
    stream
}

#[tokio::test]
async fn one_address_gets_half_of_the_connections() {
    let limits = Limits { connections: 2, ..Limits::default() };
    let gateway = start(Config { limits, ..Config::default() }, vec![route(&[])]);
    let mut first = get_from(&gateway, "127.0.0.1").await;
    assert_eq!(status(&mut first).await, 503);
    assert_eq!(head(&mut send(&gateway, "").await).await, "");
    assert_eq!(status(&mut get_from(&gateway, "127.0.0.2").await).await, 503);
}

#[tokio::test]
async fn one_address_gets_half_of_the_requests() {
    let task = Task::on(1).await;
    let limits = Limits { requests: 2, ..Limits::default() };
    let gateway = start(Config { limits, ..Config::default() }, vec![route(&[&task])]);
    let _first = (get_from(&gateway, "127.0.0.1").await, task.accept().await);
    assert_eq!(status(&mut get_from(&gateway, "127.0.0.1").await).await, 429);
    let _other = get_from(&gateway, "127.0.0.2").await;
    assert!(task.accept().await.1.contains("x-real-ip: 127.0.0.2"));
}

#[tokio::test]
async fn a_slow_namespace_leaves_requests_to_another_even_behind_one_proxy() {
    let slow = Task::on(1).await;
    let other = Task::on(1).await;
    let routes =
        vec![route(&[&slow]), Route { namespace: "b".into(), host: "b.test".into(), ..route(&[&other]) }];
    let gateway = start(trusting_loopback(Limits { requests: 4, ..Limits::default() }), routes);
    let mut open = Vec::new();
    for _ in 0..3 {
        open.push((send(&gateway, GET).await, slow.accept().await));
    }
    let refusal = read(&mut send(&gateway, GET).await, "never").await;
    assert!(refusal.ends_with("namespace has too many requests in flight\n"), "{refusal}");
    let mut client = send(&gateway, &GET.replace("a.test", "b.test")).await;
    write(&mut other.accept().await.0, NO_CONTENT).await;
    assert_eq!(status(&mut client).await, 204);
}

#[tokio::test]
async fn a_stream_that_is_not_read_is_reset_and_an_idle_one_survives() {
    let task = Task::on(1).await;
    let limits = Limits { stall: Duration::from_millis(200), ..Limits::default() };
    let gateway = start(Config { limits, ..Config::default() }, vec![route(&[&task])]);
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder.initial_stream_window_size(16);
    let (sender, connection) = builder.handshake(TokioIo::new(send(&gateway, "").await)).await.unwrap();
    gateway.0.tasks.spawn(connection);
    let open = async |body: &str| {
        let request = Request::get("http://a.test/").body(Empty::<bytes::Bytes>::new()).unwrap();
        let response = sender.clone().send_request(request);
        let (mut backend, _) = task.accept().await;
        write(&mut backend, &format!("HTTP/1.1 200 OK\ncontent-length: 1000\n\n{body}")).await;
        (soon(response).await.unwrap().into_body(), backend)
    };
    let (mut idle, mut idle_backend) = open("").await;
    let (unread, mut backend) = open(&"x".repeat(500)).await;
    // A full window holds the stream up only when there is more to send.
    write(&mut backend, "x").await;
    assert_eq!(read(&mut backend, "never").await, "", "the backend connection is closed");
    assert!(soon(unread.collect()).await.is_err());
    write(&mut idle_backend, "event").await;
    assert_eq!(soon(idle.frame()).await.unwrap().unwrap().into_data().unwrap(), "event");
}
