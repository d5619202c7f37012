//! A Git repository behind an HTTP server on loopback.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse as _, Redirect, Response};
use quorate_base::{TaskGroup, TaskKind};
use quorate_wire::agent::GitRemote;
use tempfile::TempDir;

pub(super) const TOKEN: &str = "forge-token";
const AUTHORIZATION: &str = "Basic Z2l0OmZvcmdlLXRva2Vu";

pub(super) struct Forge {
    dir: TempDir,
    address: std::net::SocketAddr,
    traffic: Arc<Traffic>,
    _tasks: TaskGroup,
}

#[derive(Default)]
struct Traffic {
    sent_bytes: AtomicUsize,
    logins: AtomicUsize,
    stalls_next_fetch: AtomicBool,
}

impl Forge {
    pub(super) async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let traffic = Arc::<Traffic>::default();
        let state = (dir.path().to_owned(), Arc::clone(&traffic));
        let router: axum::Router = axum::Router::new().fallback(respond).with_state(state);
        let tasks = TaskGroup::new("forge", |failure| eprintln!("{failure}"));
        tasks.spawn(TaskKind::best_effort("http"), async move { axum::serve(listener, router).await });
        let forge = Self { dir, address, traffic, _tasks: tasks };
        forge.git("init -b main");
        forge.git("config uploadpack.allowFilter true");
        forge
    }

    /// The bytes of the responses since the last call.
    pub(super) fn take_sent_bytes(&self) -> usize {
        self.traffic.sent_bytes.swap(0, Ordering::Relaxed)
    }

    /// The next request after a greeting gets no response. The result tells whether it has arrived.
    pub(super) fn stall_next_fetch(&self) -> impl Fn() -> bool {
        self.traffic.stalls_next_fetch.store(true, Ordering::Relaxed);
        || !self.traffic.stalls_next_fetch.load(Ordering::Relaxed)
    }

    /// How many requests had credentials.
    pub(super) fn logins(&self) -> usize {
        self.traffic.logins.load(Ordering::Relaxed)
    }

    /// The paths `moved` and `away` redirect, `silent` never responds, `public` needs no token, and `old` speaks Git's first
    /// protocol.
    pub(super) fn remote(&self, path: &str, git_ref: &str) -> GitRemote {
        let url = format!("http://{}/{path}", self.address);
        GitRemote { url, git_ref: git_ref.to_owned(), token: TOKEN.to_owned(), ..GitRemote::default() }
    }

    pub(super) fn git(&self, args: &str) -> String {
        let output = git(self.dir.path()).args(args.split(' ')).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    pub(super) fn commit(&self, name: &str, content: impl AsRef<[u8]>) -> String {
        let path = self.dir.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
        self.git(&format!("add {name}"));
        self.git(&format!("commit -m {name}"));
        self.git("rev-parse HEAD")
    }
}

fn git(dir: &Path) -> Command {
    let mut command = Command::new("git");
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).env("GIT_CONFIG_NOSYSTEM", "1");
    command.current_dir(dir).args(["-c", "user.name=Test", "-c", "user.email=test@example.com"]);
    command
}

fn gunzip(bytes: &[u8]) -> Vec<u8> {
    let mut child =
        Command::new("gzip").arg("-d").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(bytes).unwrap();
    child.wait_with_output().unwrap().stdout
}

async fn respond(
    State((dir, traffic)): State<(PathBuf, Arc<Traffic>)>,
    uri: Uri,
    headers: HeaderMap,
    request: Bytes,
) -> Response {
    if uri.path().starts_with("/silent") {
        std::future::pending::<()>().await;
    }
    if uri.path().starts_with("/moved") {
        return Redirect::permanent("/app/info/refs?service=git-upload-pack").into_response();
    }
    if uri.path().starts_with("/away") {
        return Redirect::permanent("http://localhost:1/app/info/refs?service=git-upload-pack")
            .into_response();
    }
    let login = headers.get("authorization");
    traffic.logins.fetch_add(usize::from(login.is_some()), Ordering::Relaxed);
    if login.is_none_or(|value| value != AUTHORIZATION) && !uri.path().starts_with("/public") {
        return StatusCode::UNAUTHORIZED.into_response();
    }
    let is_greeting = uri.path().ends_with("/info/refs");
    if !is_greeting && traffic.stalls_next_fetch.swap(false, Ordering::Relaxed) {
        std::future::pending::<()>().await;
    }
    let mut command = git(&dir);
    command.args(["upload-pack", "--stateless-rpc"]).args(is_greeting.then_some("--advertise-refs")).arg(".");
    command.env("GIT_PROTOCOL", if uri.path().starts_with("/old") { "version=0" } else { "version=2" });
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let request = if headers.contains_key("content-encoding") { gunzip(&request) } else { request.into() };
    child.stdin.take().unwrap().write_all(&request).unwrap();
    let output = child.wait_with_output().unwrap().stdout;
    let (kind, preamble) =
        if is_greeting { ("advertisement", "001e# service=git-upload-pack\n0000") } else { ("result", "") };
    let body = [preamble.as_bytes(), output.as_slice()].concat();
    traffic.sent_bytes.fetch_add(body.len(), Ordering::Relaxed);
    ([("content-type", format!("application/x-git-upload-pack-{kind}"))], body).into_response()
}
