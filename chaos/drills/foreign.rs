//! Runs the Python client checks against a real cluster.
//!
//! The client prints one JSON object per line (`chaos/foreign/harness.py`): a check result, or a request to kill or
//! start a manager, which is acknowledged when done.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdin, Command};

use crate::check::{Rule, Violation};
use crate::harness::cluster::Cluster;
use crate::harness::system::process::tail;
use crate::harness::term::{Note, Term};

/// Timeout of each wait for the cluster.
const LIMIT: Duration = Duration::from_secs(60);
/// Timeout of the whole client.
const PROGRAM: Duration = Duration::from_secs(300);
/// Lines of the client's standard error that a failure shows.
const LOG_LINES: usize = 12;

/// What to run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// A Python interpreter with the client packages.
    pub python: PathBuf,
    /// Root of the source tree.
    pub root: PathBuf,
}

/// A message from the client.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
enum Message {
    Progress(String),
    Passed(String),
    Failed(String),
    Done(bool),
    #[serde(untagged)]
    Do(Request),
}

/// A request from the client.
#[derive(Debug, Deserialize)]
struct Request {
    #[serde(rename = "do")]
    what: String,
    manager: String,
}

#[derive(Serialize)]
struct Response {
    ok: bool,
    error: String,
}

/// Starts the cluster, runs the drill and returns the violations.
///
/// # Errors
/// The cluster or the client fails or times out.
pub async fn drill(cluster: &mut Cluster, plan: &Plan, term: &Term) -> Result<Vec<Violation>> {
    term.step("Starting a cluster", async |note| {
        cluster.start()?;
        cluster.ready(LIMIT, &note).await?;
        Ok(((), "three managers and three agents".to_owned()))
    })
    .await?;
    let log = cluster.directory().join("foreign.log");
    let mut child = program(cluster, plan, &log)?;
    let result = tokio::time::timeout(PROGRAM, listen(cluster, &mut child, term)).await;
    let violations = match result {
        Ok(result) => result?,
        Err(_) => bail!("the client timed out; its standard error: {}", tail(&log, LOG_LINES)),
    };
    let status = child.wait().await?;
    let Some(violations) = violations.filter(|_| status.success()) else {
        bail!("the client aborted ({status}): {}", tail(&log, LOG_LINES));
    };
    Ok(violations)
}

fn program(cluster: &Cluster, plan: &Plan, log: &Path) -> Result<Child> {
    let managers = cluster.managers.iter().map(|m| format!("{}={}", m.files.name, m.files.api));
    Command::new(&plan.python)
        // No byte code beside the sources.
        .arg("-B")
        .arg(plan.root.join("chaos/foreign/main.py"))
        .arg("--root")
        .arg(&plan.root)
        .args(managers)
        // Naming the run directory lets clean-up find the process if the harness is killed.
        .env("TMPDIR", cluster.directory())
        .current_dir(cluster.directory())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(std::fs::File::create(log)?)
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("cannot start {}", plan.python.display()))
}

/// Handles the client's messages until it exits. Returns `None` if it did not report completion.
async fn listen(cluster: &mut Cluster, child: &mut Child, term: &Term) -> Result<Option<Vec<Violation>>> {
    let mut orders = child.stdin.take().context("no input")?;
    let mut words = BufReader::new(child.stdout.take().context("no output")?).lines();
    let mut violations = Vec::new();
    let mut passed = 0;
    let mut done = false;
    let mut doing = "Starting the client".to_owned();
    loop {
        // The last progress message describes the current step.
        let Some(line) = words.next_line().await? else { break };
        match serde_json::from_str(&line).with_context(|| format!("unexpected client output {line:?}"))? {
            Message::Progress(text) => doing = text,
            Message::Passed(text) => {
                passed += 1;
                term.tick(&text);
            }
            Message::Failed(text) => {
                let found = Violation { rule: Rule::ThirdPartyClientsWork, detail: text };
                term.cross(&found.to_string());
                violations.push(found);
            }
            Message::Done(said) => done = said,
            Message::Do(request) => {
                handle(cluster, &request, &mut orders).await.with_context(|| doing.clone())?
            }
        }
    }
    term.say(&format!("{passed} of {} checks passed", passed + violations.len()));
    Ok(done.then_some(violations))
}

async fn handle(cluster: &mut Cluster, request: &Request, answers: &mut ChildStdin) -> Result<()> {
    let done = execute(cluster, request).await;
    let error = done.err().map(|error| format!("{error:#}")).unwrap_or_default();
    let mut line = serde_json::to_string(&Response { ok: error.is_empty(), error })?;
    line.push('\n');
    answers.write_all(line.as_bytes()).await.context("cannot write to the client")
}

async fn execute(cluster: &mut Cluster, request: &Request) -> Result<()> {
    let named = |request: &Request| cluster.managers.iter().position(|m| m.files.name == request.manager);
    match request.what.as_str() {
        "settle" => cluster.ready(LIMIT, &Note::default()).await.map(drop),
        what => {
            let index = named(request).with_context(|| format!("there is no manager {}", request.manager))?;
            match what {
                "kill" => cluster.kill_manager(index).await.map(drop),
                "start" => cluster.start_manager(index).map(drop),
                other => bail!("unknown request {other:?}"),
            }
        }
    }
}
