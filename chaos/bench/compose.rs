//! `compose up` on one node, compared with `docker compose up --wait` on the same engine.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use quorate_base::Clock;
use serde_json::{Value, json};

use crate::bench::Plan;
use crate::check::durations::{Spans, millis};
use crate::harness::clients::api::Api;
use crate::harness::clients::cli::Cli;
use crate::harness::clients::docker::compose_executable;
use crate::harness::cluster::dev;
use crate::harness::runtime::IMAGE;
use crate::harness::system::ports;
use crate::harness::system::scratch::Scratch;
use crate::harness::term::Term;

/// The times of one tool.
#[derive(Default)]
struct Times {
    first: Spans,
    unchanged: Spans,
    /// The log entries that were written during the unchanged runs.
    entries: u64,
}

/// Measures and prints.
///
/// # Errors
/// A command fails.
pub async fn print(plan: &Plan, term: &Term) -> Result<()> {
    let scratch = Scratch::create()?;
    let port = ports::any()?;
    let cli = Cli::local(&plan.quorate, scratch.path());
    let docker = Cli { path: compose_executable()?, ..cli.clone() };
    let (mut process, quorate) = Box::pin(dev::start(&cli, scratch.path(), port)).await?;
    let api = Api::new("dev", &format!("127.0.0.1:{port}"))?;
    scratch.note_cluster(&api.status().await?.cluster_id)?;
    let mut rows =
        vec![["", "Quorate", "Docker Compose", "ratio", "log entries"].map(ToOwned::to_owned).to_vec()];
    write_site(&scratch.path().join("site"))?;
    let mut with_files = project(1, 0);
    // The config is mounted at /site.
    with_files["services"]["s0"]["volumes"] = json!(["./site:/files:ro"]);
    for (what, project) in [
        ("1 service", project(1, 0)),
        ("5 services, 3 checked in a chain", project(5, 3)),
        ("20 services", project(20, 0)),
        ("1 service with 20,000 files", with_files),
    ] {
        std::fs::write(scratch.path().join("compose.yaml"), project.to_string())?;
        let mut ours = Times::default();
        let mut theirs = Times::default();
        term.step(what, async |_| {
            for _ in 0..plan.rounds {
                Box::pin(round(&docker, &[], &api, &mut theirs)).await?;
                Box::pin(round(&quorate, &["compose"], &api, &mut ours)).await?;
            }
            Ok(((), String::new()))
        })
        .await?;
        for (run, ours, theirs, entries) in [
            ("first up", &ours.first, &theirs.first, String::new()),
            ("unchanged up", &ours.unchanged, &theirs.unchanged, ours.entries.to_string()),
        ] {
            let ours = ours.percentile(50);
            let theirs = theirs.percentile(50);
            let ratio = format!("{:.2}×", ours.div_duration_f64(theirs));
            rows.push(vec![format!("{what}: {run}"), millis(ours), millis(theirs), ratio, entries]);
        }
    }
    term.heading(&format!("quorate dev and Docker Compose on one engine, medians of {} rounds", plan.rounds));
    term.table(&rows);
    process.stop(dev::LIMIT).await
}

/// 200 directories with 100 files of 4 KiB each.
fn write_site(root: &Path) -> Result<()> {
    for directory in 0..200 {
        let path = root.join(directory.to_string());
        std::fs::create_dir_all(&path)?;
        for file in 0..100 {
            std::fs::write(path.join(file.to_string()), format!("{directory:04}{file:04}").repeat(512))?;
        }
    }
    Ok(())
}

/// Web servers with a config. Each of the first `chained` has a health check and waits for the one before.
fn project(services: usize, chained: usize) -> Value {
    let service = |number: usize| {
        let mut service = json!({
            "image": IMAGE, "command": "httpd -f -p 8080 -h /www", "configs": ["site"],
            "restart": "always", "stop_signal": "SIGKILL",
        });
        if number < chained {
            service["healthcheck"] = json!({"test": "wget -qO- 127.0.0.1:8080", "interval": "1s"});
        }
        if (1..chained).contains(&number) {
            service["depends_on"][format!("s{}", number - 1)] = json!({"condition": "service_healthy"});
        }
        (format!("s{number}"), service)
    };
    let name = format!("bench{}", std::process::id());
    let services = (0..services).map(service).collect::<Value>();
    json!({"name": name, "services": services, "configs": {"site": {"file": "compose.yaml"}}})
}

async fn round(cli: &Cli, command: &[&str], api: &Api, times: &mut Times) -> Result<()> {
    let up = [command, &["up", "--wait"]].concat();
    let clock = Clock::system();
    let timed = async || -> Result<Duration> {
        let start = clock.monotonic();
        cli.run(&up).await?;
        Ok(clock.monotonic().since(start))
    };
    let measured = async {
        times.first.push(timed().await?);
        let before = api.status().await?.last_log;
        times.unchanged.push(timed().await?);
        times.entries += api.status().await?.last_log - before;
        anyhow::Ok(())
    }
    .await;
    let removed = cli.run(&[command, &["down"]].concat()).await;
    measured.and(removed.map(drop))
}
