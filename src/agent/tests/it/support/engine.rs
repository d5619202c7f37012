//! Docker helpers and a mock registry. Tests fail if the engine is unavailable.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering};

use quorate_agent::config::DockerConfig;
use quorate_base::{Clock, ClusterId, Rng, TaskKind};
use quorate_model::{ContainerSpec, ImagePull, RuntimeKind};
use quorate_runtime::docker::DockerRuntime;
use quorate_runtime::{Owner, Unit, Work};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::{name, unit};

/// The image of `chaos/images.sh`.
pub(crate) const IMAGE: &str = "quorate-test/busybox:1";

/// Runs the engine's client.
pub(crate) fn docker(args: &[&str]) -> String {
    let output =
        Command::new("docker").args(args).output().expect("no docker client: `make test` installs one");
    let reported = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "docker {}: {reported}", args.join(" "));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

/// A unique cluster ID. Its containers are removed on drop.
pub(crate) struct Cluster(pub(crate) String);

impl Cluster {
    pub(crate) fn new() -> Self {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../chaos/images.sh");
        assert!(Command::new(script).status().unwrap().success(), "no test image");
        Self(ClusterId::generate(Clock::system().now(), &mut Rng::from_entropy()).to_string())
    }

    pub(crate) fn owner(&self) -> Owner {
        Owner { cluster: Arc::from(&*self.0), node: name("n1") }
    }

    /// `sh -c SCRIPT` in a container of the test image.
    pub(crate) fn shell(&self, task: u64, script: &str) -> Work {
        let spec = ContainerSpec {
            runtime: RuntimeKind::Docker,
            image: Some(IMAGE.to_owned()),
            pull: ImagePull::Never,
            command: ["sh", "-c", script].map(str::to_owned).to_vec(),
            ..ContainerSpec::default()
        };
        let unit = Unit { owner: self.owner(), ..unit(task) };
        Work {
            unit,
            spec,
            volumes: BTreeMap::new(),
            ports: BTreeMap::new(),
            options: Default::default(),
            secrets: Default::default(),
            sandbox: Default::default(),
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let filter = format!("label=quorate.cluster={}", self.0);
        let ids = docker(&["ps", "--all", "--quiet", "--filter", &filter]);
        let ids: Vec<&str> = ids.split_whitespace().collect();
        if !ids.is_empty() {
            docker(&[&["rm", "--force", "--volumes"], ids.as_slice()].concat());
        }
        if std::thread::panicking() {
            for kind in ["network", "volume"] {
                for id in docker(&[kind, "ls", "--quiet", "--filter", &filter]).split_whitespace() {
                    docker(&[kind, "rm", "--force", id]);
                }
            }
        }
    }
}

pub(crate) fn engine() -> DockerRuntime {
    DockerRuntime::new(DockerConfig::default(), Clock::system())
}

/// A mock registry that serves one image.
pub(crate) struct Registry {
    pub(crate) address: String,
    pub(crate) image: String,
    contents: Arc<Contents>,
}

impl Registry {
    /// A registry with one image that the engine does not have.
    pub(crate) async fn start() -> Self {
        Self::start_behind(None).await
    }

    /// How often it was asked for the image by its tag.
    pub(crate) fn asked(&self) -> usize {
        self.contents.asked.load(Ordering::SeqCst)
    }

    /// Answers every request for content with this HTTP status from now on.
    pub(crate) fn refuse_with(&self, status: u16) {
        self.contents.refusal.store(status, Ordering::SeqCst);
    }

    /// The same, behind a login: `NAME:PASSWORD` in base64.
    pub(crate) async fn start_behind(login: Option<&str>) -> Self {
        Self::start_as(login.map_or(Auth::Open, |login| Auth::Basic(login.to_owned())), None).await
    }

    /// The same, behind tokens that are given for a login, or for an identity token.
    pub(crate) async fn start_behind_tokens(login: &str, identity: &str) -> Self {
        Self::start_as(Auth::Tokens { login: login.to_owned(), identity: identity.to_owned() }, None).await
    }

    /// An open registry whose image is for another architecture.
    pub(crate) async fn start_for(architecture: &str) -> Self {
        Self::start_as(Auth::Open, Some(architecture)).await
    }

    async fn start_as(auth: Auth, architecture: Option<&str>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let marker = format!("{:032x}", u128::from_be_bytes(Rng::from_entropy().bytes()));
        std::fs::write(dir.path().join("marker"), &marker).unwrap();
        let source = format!("quorate-test/source-{marker}:1");
        let shell = |script: &str| {
            assert!(
                Command::new("sh").args(["-ec", script]).current_dir(dir.path()).status().unwrap().success()
            );
        };
        shell(&format!("tar -c marker | docker import --change 'CMD [\"/marker\"]' - {source} >/dev/null"));
        shell(&format!(
            "mkdir saved && docker save {source} | tar -x -C saved && docker rmi {source} >/dev/null"
        ));
        if let Some(architecture) = architecture {
            shell(&format!(
                r#"cd saved; old=$(sed 's/.*"Config":"\([^"]*\)".*/\1/' manifest.json)
                sed 's/"architecture":"[^"]*"/"architecture":"{architecture}"/' $old > config
                new=$(sha256sum config | cut -c1-64).json; mv config $new; sed -i "s|$old|$new|" manifest.json"#
            ));
        }
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let saved = Contents::read(&dir.path().join("saved"));
        let contents = Contents { auth, address: address.clone(), ..saved };
        let tasks = super::group();
        let contents = Arc::new(contents);
        let served = Arc::clone(&contents);
        let connections = tasks.clone();
        tasks.spawn::<std::io::Error>(TaskKind::critical("registry"), async move {
            loop {
                let (stream, _) = listener.accept().await?;
                connections
                    .spawn(TaskKind::best_effort("connection"), connection(stream, Arc::clone(&served)));
            }
        });
        Self { image: format!("{address}/things/{marker}:1"), address, contents }
    }
}

/// A registry answers this digest with its image, which has another.
pub(crate) const FALSE_DIGEST: &str =
    "sha256:0000000000000000000000000000000000000000000000000000000000000000";

fn digest_of(content: &[u8]) -> String {
    let mut checksum = quorate_pki::Checksum::default();
    checksum.update(content);
    format!("sha256:{}", checksum.hex())
}

/// A registry's authentication mode.
enum Auth {
    Open,
    Basic(String),
    Tokens { login: String, identity: String },
}

/// The token that a registry gives.
const TOKEN: &str = "token-of-the-test";

/// What a registry has: one image.
struct Contents {
    auth: Auth,
    address: String,
    asked: AtomicUsize,
    /// The status of every response with content, or 0.
    refusal: AtomicU16,
    manifest: String,
    blobs: BTreeMap<String, Vec<u8>>,
}

impl Contents {
    /// From what `docker save` wrote.
    fn read(saved: &Path) -> Self {
        let json =
            |path: &Path| serde_json::from_slice::<serde_json::Value>(&std::fs::read(path).unwrap()).unwrap();
        let manifest = json(&saved.join("manifest.json"));
        let config_file = manifest[0]["Config"].as_str().unwrap();
        let config = std::fs::read(saved.join(config_file)).unwrap();
        let digest = format!("sha256:{}", config_file.trim_end_matches(".json").rsplit('/').next().unwrap());
        let layer = std::fs::read(saved.join(manifest[0]["Layers"][0].as_str().unwrap())).unwrap();
        // The containerd store exports a compressed layer, whose digest the configuration does not name.
        let layer_digest = digest_of(&layer);
        let manifest = serde_json::json!({
            "schemaVersion": 2,
            "mediaType": MANIFEST,
            "config": {
                "mediaType": "application/vnd.docker.container.image.v1+json", "size": config.len(), "digest": digest,
            },
            "layers": [{
                "mediaType": "application/vnd.docker.image.rootfs.diff.tar.gzip", "size": layer.len(), "digest": layer_digest,
            }],
        });
        let blobs = [(digest, config), (layer_digest, layer)].into();
        let auth = Auth::Open;
        let address = String::new();
        Self {
            auth,
            address,
            asked: AtomicUsize::new(0),
            refusal: AtomicU16::new(0),
            manifest: manifest.to_string(),
            blobs,
        }
    }

    /// Whether a request with that `Authorization` may enter; otherwise what it needs.
    fn admit(&self, authorization: &str) -> Result<(), String> {
        let (wanted, challenge) = match &self.auth {
            Auth::Open => return Ok(()),
            Auth::Basic(login) => (format!("Basic {login}"), "Basic realm=\"test\"".to_owned()),
            Auth::Tokens { .. } => {
                let challenge = format!("Bearer realm=\"http://{}/token\",service=\"test\"", self.address);
                (format!("Bearer {TOKEN}"), challenge)
            }
        };
        if authorization == wanted { Ok(()) } else { Err(challenge) }
    }

    /// The token for a login, or for an identity token in a form.
    fn token(&self, authorization: &str, form: &str) -> Option<Vec<u8>> {
        let Auth::Tokens { login, identity } = &self.auth else { return None };
        let known = authorization == format!("Basic {login}")
            || form.split('&').any(|field| field == format!("refresh_token={identity}"));
        known.then(|| format!(r#"{{"token":"{TOKEN}","access_token":"{TOKEN}"}}"#).into_bytes())
    }

    fn has_manifest(&self, reference: &str) -> bool {
        ["1", &digest_of(self.manifest.as_bytes()), FALSE_DIGEST].contains(&reference)
    }

    fn response(&self, path: &str) -> (u16, &'static str, Vec<u8>) {
        let missing = br#"{"errors":[{"code":"MANIFEST_UNKNOWN","message":"manifest unknown"}]}"#.to_vec();
        let refusal = self.refusal.load(Ordering::SeqCst);
        match path.rsplit('/').next().unwrap_or_default() {
            "" => (200, "application/json", b"{}".to_vec()),
            _ if refusal != 0 => (refusal, "text/html", b"<h1>Not now</h1>".to_vec()),
            reference if path.contains("/manifests/") && self.has_manifest(reference) => {
                (200, MANIFEST, self.manifest.clone().into_bytes())
            }
            digest => match self.blobs.get(digest) {
                Some(blob) => (200, "application/octet-stream", blob.clone()),
                None => (404, "application/json", missing),
            },
        }
    }
}

const TLS_HANDSHAKE: u8 = 0x16;
const MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";

/// One request of HTTP/1.1 after the other.
async fn connection(stream: TcpStream, contents: Arc<Contents>) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    // The engine tries TLS first. With the containerd store it falls back only if it gets an HTTP response.
    if stream.fill_buf().await?.first() == Some(&TLS_HANDSHAKE) {
        stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await?;
        return stream.read_to_end(&mut Vec::new()).await.map(drop);
    }
    let mut request = String::new();
    stream.read_line(&mut request).await?;
    let mut header = String::new();
    let mut authorization = String::new();
    let mut length = 0;
    while stream.read_line(&mut header).await? > 2 {
        if let Some((name, value)) = header.split_once(": ") {
            match name.to_ascii_lowercase().as_str() {
                "authorization" => value.trim().clone_into(&mut authorization),
                "content-length" => length = value.trim().parse().unwrap_or(0),
                _ => {}
            }
        }
        header.clear();
    }
    let mut form = vec![0; length];
    stream.read_exact(&mut form).await?;
    let mut words = request.split_whitespace();
    let method = words.next().unwrap_or_default();
    let path = words.next().unwrap_or_default();
    if path.ends_with("/manifests/1") {
        contents.asked.fetch_add(1, Ordering::SeqCst);
    }
    let refused = || {
        let text = br#"{"errors":[{"code":"UNAUTHORIZED","message":"authentication required"}]}"#;
        (401, "application/json", text.to_vec())
    };
    let admitted = contents.admit(&authorization);
    let (status, kind, body) = if path.starts_with("/token") {
        let token = contents.token(&authorization, &String::from_utf8_lossy(&form));
        token.map_or_else(refused, |token| (200, "application/json", token))
    } else if admitted.is_ok() {
        contents.response(path)
    } else {
        refused()
    };
    let challenge = admitted.err().map(|text| format!("WWW-Authenticate: {text}\r\n")).unwrap_or_default();
    // Engines quote the reason in their errors.
    let status = hyper::StatusCode::from_u16(status).unwrap();
    let head = format!(
        "HTTP/1.1 {status}\r\n{challenge}Content-Type: {kind}\r\n\
         Content-Length: {}\r\nConnection: close\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes()).await?;
    if method != "HEAD" {
        stream.write_all(&body).await?;
    }
    stream.shutdown().await?;
    // Until the other side has read it all.
    stream.read_to_end(&mut Vec::new()).await.map(drop)
}
