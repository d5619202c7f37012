//! An HTTP service in the test bed, and its replicas counted without asking Quorate.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_base::Clock;
use quorate_wire::api::ListTasksResponse;

use crate::check::availability::Sample;
use crate::check::orphans;
use crate::harness::bed::engine::Socket;
use crate::harness::clients::cli::Cli;
use crate::harness::clients::http;
use crate::harness::runtime::IMAGE;
use crate::harness::truth;
use crate::harness::wait::Poll;

/// The job's name.
pub(crate) const JOB: &str = "web";
/// Its number of replicas.
pub(crate) const REPLICAS: usize = 6;
/// The command that serves the version.
pub(crate) const SERVE: &str = "exec httpd -f -p 8080 -h /www";
/// The kernel accepts a connection at once, however busy the machine is. A removed container never responds.
const CONNECT: Duration = Duration::from_millis(250);
/// Pause between counts.
const INTERVAL: Duration = Duration::from_millis(50);

/// The fields of the job file. A replica runs for a second before it listens, so that every restart shows in the counts.
pub(crate) fn job(version: &str, image: &str, serve: &str) -> String {
    let pull = if image == IMAGE { "never" } else { "if-missing" };
    format!(
        "replicas: {REPLICAS}\n\
         image: {image}\n\
         imagePull: {pull}\n\
         command: [sh, -c, 'echo {version} >/www/index.html; sleep 1; {serve}']\n\
         stop: {{signal: SIGKILL}}\n\
         health: {{readiness: {{http: {{port: 8080}}, interval: 500ms}}}}\n"
    )
}

/// Sends a request to every container of the engines. Returns `VERSION@HOST` for each that responds with 200.
pub(crate) async fn responding(engines: &[Socket]) -> Result<Vec<String>> {
    let mut requests = Vec::new();
    for engine in engines {
        let addresses = engine.containers().await?.into_iter().filter_map(|container| container.address);
        requests.extend(addresses.map(|address| request(engine, address)));
    }
    Ok(futures::future::try_join_all(requests).await?.into_iter().flatten().collect())
}

async fn request(engine: &Socket, address: Ipv4Addr) -> Result<Option<String>> {
    let connecting = engine.network.socket()?.connect((address, 8080).into());
    let Ok(Ok(stream)) = tokio::time::timeout(CONNECT, connecting).await else { return Ok(None) };
    let Ok((200, version)) = http::get_over(stream, "/").await else { return Ok(None) };
    Ok(Some(format!("{}@{}", version.trim(), engine.host)))
}

/// Counts the replicas over and over, until it is dropped or an engine fails.
pub(crate) async fn count(engines: &[Socket], samples: &mut Vec<Sample>) -> anyhow::Error {
    let clock = Clock::system();
    let start = clock.monotonic();
    loop {
        match responding(engines).await {
            Ok(replicas) => samples.push(Sample { at: clock.monotonic().since(start), replicas }),
            Err(error) => return error,
        }
        clock.sleep(INTERVAL).await;
    }
}

/// The ids of all running containers.
pub(crate) async fn containers(engines: &[Socket]) -> Result<BTreeSet<String>> {
    let mut running = BTreeSet::new();
    for engine in engines {
        running.extend(engine.containers().await?.into_iter().map(|container| container.id));
    }
    Ok(running)
}

/// Whether exactly these numbers of each version respond, and `ps` lists exactly the engines' containers, all ready.
pub(crate) async fn settled(cli: &Cli, engines: &[Socket], versions: &[(&str, usize)]) -> Result<Poll<()>> {
    Clock::system().sleep(INTERVAL).await;
    let replicas = responding(engines).await?;
    let count =
        |version| replicas.iter().filter(|replica| replica.split('@').next() == Some(version)).count();
    let total: usize = versions.iter().map(|(_, wanted)| wanted).sum();
    if replicas.len() != total || versions.iter().any(|&(version, wanted)| count(version) != wanted) {
        return Ok(Poll::NotYet(format!("{replicas:?} respond")));
    }
    let listed: ListTasksResponse =
        serde_json::from_value(cli.json(&["ps", JOB]).await?).context("the output of ps")?;
    let tasks: Vec<_> = listed.tasks.iter().map(truth::fact).collect();
    if let Some(difference) = orphans::check(&tasks, &containers(engines).await?).pop() {
        return Ok(Poll::NotYet(difference.detail));
    }
    let ready = listed.tasks.iter().filter(|task| task.ready).count();
    let agrees = ready == total && tasks.len() == total;
    Ok(if agrees { Poll::Done(()) } else { Poll::NotYet(format!("ps has {ready} of {} ready", tasks.len())) })
}
