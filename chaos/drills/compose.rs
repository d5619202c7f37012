//! Runs the example stack, unchanged, under Docker Compose, `quorate dev` and a cluster of three hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::check::Violation;
use crate::harness::clients::cli::Cli;
use crate::harness::clients::docker::compose_executable;
use crate::harness::clients::http;
use crate::harness::cluster::formation::Formation;
use crate::harness::cluster::{Cluster, dev};
use crate::harness::runtime::IMAGE;
use crate::harness::system::namespaces;
use crate::harness::term::Term;

/// The example, relative to the source tree.
const EXAMPLE: &str = "config/compose/notes";
/// The port that it publishes.
const PORT: u16 = 8080;

/// Runs the drill. A failed check is an error.
///
/// # Errors
/// A command or a check fails.
pub async fn drill(cluster: &mut Cluster, root: &Path, term: &Term) -> Result<Vec<Violation>> {
    let formation = Formation::with_images(&["redis", "postgres", "nginx"]);
    Box::pin(formation.create_hosts(cluster, term)).await?;
    let archive = cluster.directory().join("web.tar").display().to_string();
    let host = cluster.bed()?.host("m1")?;
    // Only the host that builds has the base image, so the others can get it only from the cluster.
    namespaces::run(&["docker", "save", "--output", &archive, "quorate-test/web:1"])?;
    host.run(&["docker", "load", "--input", &archive])?;
    host.run(&["cp", "-r", &root.join(EXAMPLE).to_string_lossy(), "notes"])?;
    let cli = host.cli().with("COMPOSE_FILE", "notes/compose.yaml").with("DB_PASSWORD", "drill-password");

    term.heading("Docker Compose");
    let docker = Cli { path: compose_executable()?, ..cli.clone() };
    check(term, "up", async || docker.run(&["up", "--wait"]).await.map(drop)).await?;
    check(term, "The application works", async || use_application(&cli).await).await?;
    check(term, "down", async || docker.run(&["down", "--volumes"]).await.map(drop)).await?;

    term.heading("quorate dev");
    let (mut process, local) = Box::pin(dev::start(&cli, cluster.directory(), 7000)).await?;
    Box::pin(deploy(&local, term)).await?;
    check(term, "down --volumes", async || remove_all(&local).await).await?;
    check(term, "Services that exit or are unhealthy", async || outcomes(&local).await).await?;
    process.stop(dev::LIMIT).await?;

    term.heading("Three hosts");
    Box::pin(formation.form(cluster, term)).await?;
    Box::pin(deploy(&cli, term)).await?;
    check(term, "Every host serves it and runs the built image", async || spread(&cli).await).await?;
    check(term, "A changed config updates one service once", async || rotate(&cli).await).await?;
    check(term, "A bad update is rolled back", async || bad_update(&cli).await).await?;
    check(term, "The data survives down and up", async || {
        ensure!(cli.run(&["compose", "down"]).await?.contains("kept volume"), "down kept no volume");
        cli.run(&["compose", "up"]).await?;
        has_notes(&cli).await
    })
    .await?;
    check(term, "down --volumes", async || remove_all(&cli).await).await?;
    check(term, "A writable directory keeps its changes", async || directory(&cli).await).await?;
    Ok(Vec::new())
}

async fn check(term: &Term, title: &str, work: impl AsyncFnOnce() -> Result<()>) -> Result<()> {
    Box::pin(term.step(title, async |_| Ok((work().await?, String::new())))).await
}

async fn deploy(cli: &Cli, term: &Term) -> Result<()> {
    check(term, "up", async || cli.run(&["compose", "up", "--strict"]).await.map(drop)).await?;
    check(term, "The application works", async || use_application(cli).await).await?;
    check(term, "A second up changes nothing", async || {
        let before = versions(cli).await?;
        let printed = cli.run(&["compose", "up"]).await?;
        ensure!(printed.contains("no changes") && versions(cli).await? == before, "it printed {printed}");
        let logs = cli.run(&["compose", "logs"]).await?;
        ensure!(
            logs.contains("migrate[0] | INSERT 0 1") && logs.contains("web[2] | "),
            "the logs are {logs}"
        );
        Ok(())
    })
    .await
}

/// Calls the published port on the CLI's own host. `request` is a path, then options of curl.
async fn curl(cli: &Cli, request: &str) -> Result<String> {
    let (code, body) = cli.shell(&format!("curl -fsS -m 20 127.0.0.1:{PORT}{request}")).await?;
    ensure!(code == 0, "{request}: {body}");
    Ok(body)
}

async fn use_application(cli: &Cli) -> Result<()> {
    let page: Value = serde_json::from_str(&curl(cli, "/").await?)?;
    ensure!(
        page["version"] == "notes-1" && page["hits"] == 1 && page["rows"] == 1,
        "the first page is {page}"
    );
    curl(cli, "/rows -d milk").await?;
    has_notes(cli).await
}

/// The migration wrote the first note, and [`use_application`] the second.
async fn has_notes(cli: &Cli) -> Result<()> {
    let page: Value = serde_json::from_str(&curl(cli, "/rows").await?)?;
    ensure!(page["rows"] == json!(["first note", "milk"]), "the notes are {page}");
    Ok(())
}

/// The job version of each service.
async fn versions(cli: &Cli) -> Result<BTreeMap<String, u64>> {
    let listed = cli.json(&["compose", "ps"]).await?;
    let version = |row: &Value| Some((row["service"].as_str()?.to_owned(), row["job"]["version"].as_u64()?));
    let all: BTreeMap<_, _> =
        listed["services"].as_array().into_iter().flatten().filter_map(version).collect();
    ensure!(all.len() == 5, "the services are {listed}");
    Ok(all)
}

async fn spread(cli: &Cli) -> Result<()> {
    for host in 1..=3 {
        let (status, body) = http::get(&format!("10.0.0.{host}:{PORT}"), "/").await?;
        ensure!(status == 200, "host {host} returned {status}: {body}");
    }
    let nodes = cli.run(&["compose", "ps", "web", "--tasks", "-o", "template={{node}}"]).await?;
    ensure!(nodes.lines().collect::<BTreeSet<_>>().len() == 3, "web runs on {nodes}");
    Ok(())
}

fn edit(cli: &Cli, file: &str, from: &str, to: &str) -> Result<()> {
    let path = cli.dir.join("notes").join(file);
    let text = std::fs::read_to_string(&path)?;
    ensure!(text.contains(from), "{file} does not contain {from}");
    Ok(std::fs::write(path, text.replace(from, to))?)
}

async fn rotate(cli: &Cli) -> Result<()> {
    let mut expected = versions(cli).await?;
    expected.insert("proxy".to_owned(), 2);
    edit(cli, "proxy.conf", "Welcome", "Goodbye")?;
    cli.run(&["compose", "up"]).await?;
    let now = versions(cli).await?;
    let message = curl(cli, "/motd").await?;
    ensure!(
        now == expected && message == "Goodbye\n",
        "the versions are {now:?}, and the message is {message}"
    );
    Ok(())
}

async fn bad_update(cli: &Cli) -> Result<()> {
    let good = "USER nobody";
    let bad = "CMD echo cannot start; exit 3";
    edit(cli, "web/Dockerfile", good, bad)?;
    let requests = async {
        loop {
            has_notes(cli).await.context("a request failed during the update")?;
            quorate_base::Clock::system().sleep(std::time::Duration::from_millis(100)).await;
        }
    };
    let (code, printed) = tokio::select! {
        ended = cli.attempt(&["compose", "up"]) => ended?,
        failed = requests => return failed,
    };
    ensure!(
        code == 4 && printed.contains("was rolled back") && printed.contains("cannot start"),
        "{code}: {printed}"
    );
    edit(cli, "web/Dockerfile", bad, good)
}

/// A clean exit is a success that is not repeated, and a failed health check ends `up`.
async fn outcomes(cli: &Cli) -> Result<()> {
    let idle = format!("image: '{IMAGE}', command: sleep 600, stop_signal: SIGKILL");
    let file = format!(
        "services:
  once: {{image: '{IMAGE}', command: 'true'}}
  after: {{{idle}, depends_on: [once]}}
  sick: {{{idle}, profiles: [sick], healthcheck: {{test: 'false', interval: 1s, retries: 1}}}}"
    );
    std::fs::write(cli.dir.join("outcomes.yaml"), file)?;
    let cli = cli.clone().with("COMPOSE_FILE", "outcomes.yaml");
    cli.run(&["compose", "up"]).await?;
    let again = cli.run(&["compose", "up"]).await?;
    ensure!(again.contains("no changes"), "the second up printed {again}");
    let (code, printed) = cli.attempt(&["compose", "up", "sick"]).await?;
    ensure!(code == 4 && printed.contains("did not become healthy"), "{code}: {printed}");
    cli.run(&["compose", "down"]).await.map(drop)
}

/// What a container writes to or deletes from a `./directory` lasts until `down --directories`.
async fn directory(cli: &Cli) -> Result<()> {
    let file = format!(
        "name: files
services:
  app: {{image: '{IMAGE}', command: sleep 600, stop_signal: SIGKILL, volumes: ['./inbox:/inbox', 'data:/data']}}
volumes: {{data: }}"
    );
    std::fs::write(cli.dir.join("files.yaml"), file)?;
    std::fs::create_dir(cli.dir.join("inbox"))?;
    std::fs::write(cli.dir.join("inbox/order"), "1")?;
    let cli = cli.clone().with("COMPOSE_FILE", "files.yaml");
    let shell = async |script: &str| cli.run(&["exec", "files-app[0]", "--", "sh", "-c", script]).await;
    cli.run(&["compose", "up"]).await?;
    shell("rm /inbox/order && touch /inbox/receipt /data/row").await?;
    for (flag, expected) in [("--volumes", "/inbox/receipt"), ("--directories", "/inbox/order")] {
        cli.run(&["compose", "down", flag]).await?;
        cli.run(&["compose", "up"]).await?;
        let files = shell("find /inbox /data -type f").await?;
        ensure!(files.trim() == expected, "after down {flag} the files are {files}");
    }
    cli.run(&["compose", "down", "--volumes", "--directories"]).await.map(drop)
}

async fn remove_all(cli: &Cli) -> Result<()> {
    cli.run(&["compose", "down", "-v"]).await?;
    for kind in ["job", "network", "volume", "secret", "config"] {
        let left = cli.run(&[kind, "ls", "-q"]).await?;
        ensure!(!left.contains("notes"), "down left the {kind} {left}");
    }
    Ok(())
}
