use quorate_pki::site::{SiteCertificate, server_config};
use quorate_proto::common::BackendTls;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};
use rustls::sign::SingleCertAndKey;
use tokio_rustls::TlsAcceptor;

use super::*;

/// A certificate for `a.test` as `openssl req -x509` makes it, and its key.
fn self_signed(last_year: i32) -> [String; 2] {
    let mut params = CertificateParams::new(["a.test".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = date_time_ymd(last_year, 1, 1);
    let key = KeyPair::generate().unwrap();
    [params.self_signed(&key).unwrap().pem(), key.serialize_pem()]
}

/// Ends each body by closing the connection, without `close_notify`.
async fn serve(task: Task, pem: String) {
    let key = SiteCertificate::from_pem(pem.as_bytes()).unwrap().key;
    let acceptor = TlsAcceptor::from(Arc::new(server_config(Arc::new(SingleCertAndKey::from(key))).unwrap()));
    while let Ok((stream, _)) = task.listener.accept().await {
        if let Ok(mut stream) = acceptor.accept(stream).await {
            read(&mut stream, "\n\n").await;
            stream.write_all(b"HTTP/1.0 200 OK\r\n\r\nsecure").await.unwrap();
            stream.flush().await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_task_is_verified_unless_the_route_skips_that() {
    let [valid, other, expired] = [3000, 3000, 2000].map(self_signed);
    let trusting = |[ca, _]: &[String; 2]| BackendTls {
        ca: ca.clone(),
        server_name: "a.test".into(),
        skip_verify: false,
    };
    let by_system = BackendTls { ca: String::new(), ..trusting(&valid) };
    for (served, tls, expected) in [
        (&valid, trusting(&valid), "secure"),
        (&valid, trusting(&other), "TLS with the service failed"),
        (&valid, by_system.clone(), "TLS with the service failed"),
        (
            &valid,
            BackendTls { server_name: "b.test".into(), ..trusting(&valid) },
            "TLS with the service failed",
        ),
        (&expired, trusting(&expired), "TLS with the service failed"),
        (&expired, BackendTls { skip_verify: true, ..by_system.clone() }, "secure\n0\n\n"),
    ] {
        let task = Task::on(1).await;
        let gateway = start(
            Config::default(),
            vec![Route { transport: Transport::new(false, Some(&tls)), ..route(&[&task]) }],
        );
        let mut client = send(&gateway, &get("/", "connection: close\n")).await;
        tokio::select! {
            response = read(&mut client, "never") => assert!(response.contains(expected), "{tls:?}: {response}"),
            () = Box::pin(serve(task, served.concat())) => panic!("the task stopped listening"),
        }
        let is_reported =
            gateway.tls_warnings().concat().starts_with("TLS fails with the tasks of route a.test: ");
        assert_eq!(is_reported, !expected.starts_with("secure"), "{tls:?}");
    }
}

#[tokio::test]
async fn a_retry_speaks_the_protocol_of_its_own_task() {
    let old = Task::on(1).await;
    let crashed = Task::on(2).await;
    let updating = Route {
        transport: Transport::new(true, None),
        other_transports: [(old.backend, Transport::default())].into(),
        ..route(&[&crashed, &old])
    };
    drop(crashed);
    let gateway = start(Config::default(), vec![updating]);
    let (seen, _) = exchange(&gateway, GET, &old, NO_CONTENT).await;
    assert_eq!(lines(&seen)[..2], ["GET / HTTP/1.1", "host: a.test"]);
}
