//! The demo's Compose application, and a client that keeps requesting its page.

use std::cell::Cell;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_base::Clock;

use crate::check::durations::{Spans, millis};
use crate::demo::{LIMIT, cli};
use crate::harness::clients::http;
use crate::harness::cluster::Cluster;
use crate::harness::system::ports;
use crate::harness::term::Term;
use crate::harness::wait::retry;

/// The file, relative to the source tree.
const FILE: &str = "config/compose/hello/compose.yaml";
/// The port that it publishes unless `HELLO_PORT` is set.
const PORT: u16 = 8000;
/// The pause between requests.
const PAUSE: Duration = Duration::from_millis(20);

/// Deploys the application and returns its address.
pub(super) async fn deploy(cluster: &Cluster, root: &Path, term: &Term) -> Result<String> {
    let http = ports::prefer(7480)?.to_string();
    let https = ports::prefer(7483)?.to_string();
    let bridge = ["network", "configure", "--mode", "bridge", "--http-port", &http, "--https-port", &https];
    cli::quorate(cluster, root, &bridge, term).await?;
    let port = ports::prefer(PORT)?;
    let variables = cluster.directory().join("hello.env").display().to_string();
    let mut up = vec!["compose", "-f", FILE, "up", "--progress", "none"];
    if port != PORT {
        term.say(&format!("Port {PORT} is not free, so the application gets port {port}."));
        std::fs::write(&variables, format!("HELLO_PORT={port}\n"))?;
        up.extend(["--env-file", &variables]);
    }
    cli::quorate(cluster, root, &up, term).await?;
    cli::quorate(cluster, root, &["compose", "-p", "hello", "ps"], term).await?;
    let address = format!("127.0.0.1:{port}");
    term.step(&format!("GET http://{address}/"), async |_| {
        Ok(((), retry("the page", LIMIT, async || page(&address).await).await?))
    })
    .await?;
    Ok(address)
}

async fn page(address: &str) -> Result<String> {
    let (status, body) = http::get(address, "/").await?;
    ensure!(status == 200 && body.starts_with("Hello from"), "status {status}: {body}");
    Ok(body.trim().to_owned())
}

/// Requests the page throughout `work`, and fails if any request does.
pub(super) async fn serving<T>(
    address: Option<&str>,
    term: &Term,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let Some(address) = address else { return work.await };
    let clock = Clock::system();
    let done = Cell::new(false);
    let mut served = Spans::default();
    let mut errors = Vec::new();
    let requests = async {
        while !done.get() {
            let start = clock.monotonic();
            match page(address).await {
                Ok(_) => served.push(clock.monotonic().since(start)),
                Err(error) => errors.push(format!("{error:#}")),
            }
            clock.sleep(PAUSE).await;
        }
    };
    let work = async {
        let result = work.await;
        done.set(true);
        result
    };
    let result = tokio::join!(work, requests).0?;
    ensure!(
        errors.is_empty(),
        "{} requests to the application failed, the first with: {}",
        errors.len(),
        errors[0]
    );
    let slowest = millis(served.percentile(100));
    term.tick(&format!(
        "The application served {} requests meanwhile: none failed, the slowest took {slowest}",
        served.len()
    ));
    Ok(result)
}
