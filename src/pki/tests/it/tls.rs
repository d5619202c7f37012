//! Handshakes.

use std::{io, time::Duration};

use futures::StreamExt as _;
use quorate_base::{Clock, Timestamp};
use quorate_pki::{
    Authority, DEFAULT_LIFETIME, MANAGER_NAME, PrivateKey, Profile, Role, Security, Subject, Tls, tls_failure,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

fn authority() -> Authority {
    Authority::generate(Clock::system().now()).unwrap()
}

/// Credentials that ask for the managers' name in every way they can.
fn holder(ca: &Authority, role: Role, age: Duration) -> Security {
    holder_since(ca, role, Clock::system().now().saturating_sub(age))
}

fn holder_since(ca: &Authority, role: Role, issued: Timestamp) -> Security {
    let key = PrivateKey::generate().unwrap();
    let subject = Subject {
        name: MANAGER_NAME,
        role,
        key: &key.public(),
        hosts: &[MANAGER_NAME.to_owned()],
        revision: None,
    };
    let pem = ca.issue(subject, issued, DEFAULT_LIFETIME).unwrap();
    Security::Tls(Tls::client(Some(ca.root()), Some((&pem, &key.to_pem()))).unwrap())
}

/// Connects, and receives `size` bytes that the server writes as an HTTP/2 server would.
async fn download(client: &Security, server: &Security, size: usize) -> io::Result<()> {
    let listener = server.listen(Profile::Api, "127.0.0.1:0".parse().unwrap()).await.unwrap();
    let dialer = client.dialer(Profile::Api, &listener.local_addr().to_string()).unwrap();
    let serve = listener.incoming().for_each(|accepted| async move {
        let mut accepted = accepted.unwrap();
        accepted.read_exact(&mut [0; 24]).await.unwrap();
        accepted.write_all(&vec![7; size]).await.unwrap();
        let _closed = accepted.read_u8().await;
    });
    let receive = async {
        let mut stream = dialer.stream().await?;
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await?;
        stream.read_exact(&mut vec![0; size]).await.map(drop)
    };
    tokio::select! {
        () = serve => panic!("the listener ended"),
        received = receive => received,
    }
}

#[tokio::test]
async fn only_a_manager_of_the_cluster_passes_as_a_server() {
    let ca = authority();
    let [manager, agent, user] =
        [Role::Manager, Role::Agent, Role::User].map(|role| holder(&ca, role, Duration::ZERO));
    let foreign = holder(&authority(), Role::Manager, Duration::ZERO);
    let expired = holder(&ca, Role::Manager, DEFAULT_LIFETIME * 2);
    let ahead = holder_since(&ca, Role::Manager, Clock::system().now().saturating_add(DEFAULT_LIFETIME * 4));
    for client in [&manager, &agent, &user] {
        download(client, &manager, 1).await.unwrap();
        download(client, &ahead, 1).await.unwrap();
        for server in [&agent, &user, &foreign] {
            let failure = tls_failure(&download(client, server, 1).await.unwrap_err()).unwrap();
            assert!(failure.starts_with("the server's certificate is not"), "{failure}");
        }
        assert_eq!(download(client, &expired, 1).await.is_ok(), *client == manager);
    }
    assert!(user.endpoint(Profile::Api, "127.0.0.1:1").is_err(), "a bare endpoint would bypass TLS");
}

#[tokio::test]
async fn coalesced_writes_arrive_in_full() {
    let manager = holder(&authority(), Role::Manager, Duration::ZERO);
    download(&manager, &manager, 16 << 20).await.unwrap();
}

#[tokio::test]
async fn the_operators_certificate_is_served_beside_the_clusters() {
    let manager = holder(&authority(), Role::Manager, Duration::ZERO);
    let dir = tempfile::tempdir().unwrap();
    let certificate = dir.path().join("api.pem");
    let key = dir.path().join("api-key.pem");
    for (name, valid) in [("api.example.org", false), ("127.0.0.1", true)] {
        let own = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
        std::fs::write(&certificate, own.cert.pem()).unwrap();
        manager.tls().unwrap().set_api_certificate(&certificate, &key).unwrap_err();
        std::fs::write(&key, own.signing_key.serialize_pem()).unwrap();
        manager.tls().unwrap().set_api_certificate(&certificate, &key).unwrap();
        let client = Security::Tls(Tls::client(Some(&own.cert.pem()), None).unwrap());
        assert_eq!(download(&client, &manager, 1).await.is_ok(), valid, "{name}");
        download(&manager, &manager, 1).await.unwrap();
    }
}

#[tokio::test]
async fn stalled_handshakes_block_nobody_and_time_out() {
    let manager = holder(&authority(), Role::Manager, Duration::ZERO);
    let listener = manager.listen(Profile::Api, "127.0.0.1:0".parse().unwrap()).await.unwrap();
    let address = listener.local_addr();
    let clients = async {
        let mut stalled = TcpStream::connect(address).await.unwrap();
        stalled.write_all(&[0x16, 3, 1]).await.unwrap();
        let mut plain = TcpStream::connect(address).await.unwrap();
        let mut response = String::new();
        plain.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        plain.read_to_string(&mut response).await.unwrap();
        assert!(response.contains("requires TLS"), "{response}");
        tokio::time::pause();
        stalled.read_u8().await.unwrap_err();
    };
    let mut incoming = std::pin::pin!(listener.incoming());
    tokio::select! {
        _ = incoming.next() => panic!("a client without TLS was accepted"),
        () = clients => {}
    }
}

#[test]
fn a_request_from_openssl_keeps_its_curve() {
    // A P-384 key signed with SHA-256. The ID is the start of the SHA-256 hash of `openssl pkey -pubout -outform der`.
    let csr = "-----BEGIN CERTIFICATE REQUEST-----
        MIIBBTCBiwIBADAMMQowCAYDVQQDDAF4MHYwEAYHKoZIzj0CAQYFK4EEACIDYgAE
        OE/0+E3Hk2G+mkfWj8zIGMLlmo/OyUZxWSVoWaPYutDVCTlapBJVr6xtZuoli920
        AvhCRZg5BW1pzqjnHHlYkByIqsVNzRMj1dslbFuHcTBJ/s3610WLflahRsHaWATh
        oAAwCgYIKoZIzj0EAwIDaQAwZgIxAJwa+MuLRQGS7EwaSv6qiCW2jYvL8NJKkxSF
        HnoEqghzF7rQZXbqtjiMDjd9hOyDMwIxAIJJrozJtrGh50ua4QuPQCFcEMUMZNvj
        LrzZcReNl+yi/lF1yRUirt8FkCUpwupLdQ==
        -----END CERTIFICATE REQUEST-----";
    assert_eq!(
        quorate_pki::PublicKey::from_csr(csr).unwrap().id(),
        "0ee75203db0e8b5005ab1c642e14a7baf64f0be5"
    );
}

#[tokio::test(start_paused = true)]
async fn a_timeout_while_connecting_shows_that_nothing_was_sent() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let client = holder(&authority(), Role::User, Duration::ZERO);
    let dialer = client.dialer(Profile::Api, &silent.local_addr().unwrap().to_string()).unwrap();
    let error = dialer.connect().await.unwrap_err();
    let mut causes = std::iter::successors(std::error::Error::source(&error), |&cause| cause.source());
    assert!(causes.any(|cause| cause.is::<tonic::ConnectError>()), "{error:?}");
}
