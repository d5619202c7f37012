use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::{HeaderMap, Request, Response, body::Incoming, client, server, service::service_fn};
use hyper_util::rt::TokioIo;
use quorate_pki::site::{SiteCertificate, client_config};
use quorate_proto::agent::GatewayCertificate;
use tokio_rustls::TlsConnector;

use super::*;

#[tokio::test]
async fn a_websocket_survives_a_withdrawal_and_ends_with_its_node() {
    let task = Task::on(1).await;
    let gateway = start(Config::default(), vec![route(&[&task])]);
    let mut client = send(
        &gateway,
        "GET / HTTP/1.1\nhost: a.test\nconnection: keep-alive, Upgrade\nupgrade: websocket\n\n",
    )
    .await;
    let (mut backend, seen) = task.accept().await;
    assert_eq!(lines(&seen)[1..4], ["connection: Upgrade", "host: a.test", "upgrade: websocket"]);
    write(&mut backend, "HTTP/1.1 101 Switching Protocols\nconnection: upgrade\nupgrade: websocket\n\nping")
        .await;
    assert_eq!((status(&mut client).await, read(&mut client, "g").await.as_str()), (101, "ping"));
    assert!(gateway.set_routes(vec![route(&[])], &[1].into()).is_done());
    write(&mut client, "pong").await;
    assert_eq!(read(&mut backend, "g").await, "pong");
    gateway.set_routes(vec![route(&[])], &BTreeSet::new());
    assert_eq!(head(&mut client).await, "");
}

async fn over_http2(gateway: &Gateway, headers: &[(&str, &str)]) -> Response<Incoming> {
    let tasks = gateway.0.tasks.clone();
    let stream = TokioIo::new(send(gateway, "").await);
    let (mut sender, connection) = client::conn::http2::handshake(tasks.clone(), stream).await.unwrap();
    tasks.spawn(connection);
    let request = headers
        .iter()
        .fold(Request::post("http://a.test/Echo/Say"), |all, &(name, value)| all.header(name, value));
    soon(sender.send_request(request.body(Full::new(Bytes::from("hello"))).unwrap())).await.unwrap()
}

#[tokio::test]
async fn grpc_keeps_its_trailers_and_gets_errors_as_a_status() {
    let task = Task::on(1).await;
    let gateway = start(Config::default(), vec![route(&[&task])]);
    let builder = server::conn::http2::Builder::new(gateway.0.tasks.clone());
    let echo = service_fn(|request: Request<Incoming>| {
        assert!(request.uri() == "http://a.test/Echo/Say" && request.headers()["te"] == "trailers");
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", 0.into());
        let body = request.into_body().with_trailers(std::future::ready(Some(Ok(trailers))));
        std::future::ready(Response::builder().body(body))
    });
    let headers = [("content-type", "application/grpc+proto"), ("te", "trailers")];
    let (response, ()) = tokio::join!(over_http2(&gateway, &headers), async {
        let (stream, _) = soon(task.listener.accept()).await.unwrap();
        gateway.0.tasks.spawn(builder.serve_connection(TokioIo::new(stream), echo));
    });
    for response in [response, over_http2(&gateway, &headers).await] {
        let body = response.into_body().collect().await.unwrap();
        assert_eq!(body.trailers().unwrap()["grpc-status"], "0");
        assert_eq!(body.to_bytes(), "hello");
    }
    gateway.set_routes(vec![route(&[])], &BTreeSet::new());
    assert_eq!(over_http2(&gateway, &headers).await.headers()["grpc-status"], "14");
}

#[tokio::test]
async fn http2_reaches_an_http1_backend_with_one_cookie_header() {
    let task = Task::on(1).await;
    let gateway = start(Config::default(), vec![route(&[&task])]);
    let (response, _backend) =
        tokio::join!(over_http2(&gateway, &[("cookie", "a=1"), ("cookie", "b=2")]), async {
            let (mut backend, seen) = task.accept().await;
            assert_eq!(
                lines(&seen)[..4],
                ["POST /Echo/Say HTTP/1.1", "content-length: 5", "cookie: a=1; b=2", "host: a.test"]
            );
            write(&mut backend, NO_CONTENT).await;
            backend
        });
    assert_eq!(response.status(), 204);
}

/// A certificate and its key.
fn self_signed(name: &str) -> [String; 2] {
    let made = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    [made.cert.pem(), made.signing_key.serialize_pem()]
}

#[test]
fn a_certificate_is_read_however_its_files_were_joined() {
    let [own, key] = self_signed("*.a.test");
    let [other, other_key] = self_signed("ca.test");
    let pasted = format!("\u{feff}{own}Bag Attributes\n\u{feff}{key}").replace('\n', " \r\n  ");
    for pem in [format!("{}{key}", own.trim()), format!("{key}{other}{own}"), pasted] {
        let parsed = SiteCertificate::from_pem(pem.as_bytes()).unwrap();
        assert_eq!(["*.a.test", "x.a.test", "a.test"].map(|host| parsed.covers(host)), [true, true, false]);
    }
    for (pem, error) in
        [(format!("{own}{other_key}"), "belongs to none"), (own, "private key"), (key, "PEM certificate")]
    {
        assert!(SiteCertificate::from_pem(pem.as_bytes()).unwrap_err().to_string().contains(error));
    }
}

#[tokio::test]
async fn the_server_name_selects_the_latest_usable_certificate() {
    let gateway = start(Config::default(), vec![Route { tls: true, ..route(&[]) }]);
    let https = gateway.0.config.https.unwrap();
    let verifies = async |name: &'static str, [root, _]: &[String; 2]| {
        let connector = TlsConnector::from(Arc::new(client_config(root).unwrap()));
        connector.connect(name.try_into().unwrap(), TcpStream::connect(https).await.unwrap()).await.is_ok()
    };
    let [first, second, wildcard] = ["a.test", "a.test", "*.b.test"].map(self_signed);
    for (pem, served) in
        [(first.concat(), &first), (String::new(), &first), ("x".into(), &first), (second.concat(), &second)]
    {
        let certificates = [("a.test", pem), ("*.b.test", wildcard.concat())].map(|(host, pem)| {
            GatewayCertificate { hosts: vec![host.into()], pem: pem.into(), unissued: false }
        });
        gateway.set_tls(&GatewayTls {
            certificates: certificates.into(),
            challenges: [("a.test/t".into(), "proof!".into())].into(),
            users: Vec::new(),
        });
        assert!(verifies("A.test", served).await && verifies("x.b.test", &wildcard).await);
    }
    let location = format!("location: https://a.test:{}/\n", https.port());
    assert!(head(&mut send(&gateway, GET).await).await.contains(&location));
    let challenge = "GET /.well-known/acme-challenge/t HTTP/1.1\nhost: a.test\n\n";
    assert!(read(&mut send(&gateway, challenge).await, "!").await.ends_with("\n\nproof!"));
    assert_eq!(status(&mut send(&gateway, &challenge.replace("a.test", "b.test")).await).await, 404);
    gateway.set_tls(&GatewayTls::default());
    assert!(!verifies("a.test", &second).await);
}

#[tokio::test]
async fn clients_that_take_turns_share_one_backend_connection() {
    let task = Task::on(1).await;
    let gateway = start(Config::default(), vec![route(&[&task])]);
    let mut first = send(&gateway, GET).await;
    let (mut backend, _) = task.accept().await;
    write(&mut backend, NO_CONTENT).await;
    assert_eq!(status(&mut first).await, 204);
    while gateway.0.table().pools()[0].is_busy() {
        tokio::task::yield_now().await;
    }

    // The first stays connected, so the second gets another worker.
    let mut second = send(&gateway, GET).await;
    assert!(head(&mut backend).await.starts_with("GET / "));
    write(&mut backend, NO_CONTENT).await;
    assert_eq!(status(&mut second).await, 204);
}
