//! The memory of an agent without tasks.

use anyhow::{Context as _, Result};
use quorate_base::Clock;

use crate::bench::{LIMIT, Plan};
use crate::harness::cluster::{Cluster, secure};
use crate::harness::system::usage::Usage;
use crate::harness::term::Term;

/// Measures and prints.
///
/// # Errors
/// A cluster fails or times out.
pub async fn print(plan: &Plan, term: &Term) -> Result<()> {
    let mut plain = Cluster::configure(plan.cluster(1, 1, &["docker", "process"]))?;
    let mut mtls = Cluster::empty(plain.plan.clone())?;
    term.step("Starting an agent in plaintext and one with mTLS, and leaving them idle", async |note| {
        plain.start()?;
        plain.ready(LIMIT, &note).await?;
        Box::pin(secure::form_on_loopback(&mut mtls, &note)).await?;
        Clock::system().sleep(plan.window).await;
        Ok(((), String::new()))
    })
    .await?;
    term.heading(&format!("Resident memory of an agent after {} s without tasks", plan.window.as_secs()));
    for (mode, mut cluster) in [("plaintext", plain), ("mtls", mtls)] {
        let pid = cluster.process("n1")?.pid().context("the agent does not run")?;
        let [memory, anonymous] =
            [Usage::of(pid)?.memory, Usage::anonymous_memory(pid)?].map(|bytes| bytes as f64 / 1e6);
        let nodes = cluster.managers[0].api.nodes().await?;
        let node = nodes.into_iter().find(|node| node.name == "n1").context("the agent is not a node")?;
        let runtimes: Vec<String> = node.runtimes.into_keys().collect();
        term.quote(&format!(
            "{mode:<9}  {memory:.1} MB, {anonymous:.1} MB of it anonymous (runtimes: {})",
            runtimes.join(", ")
        ));
        cluster.stop().await?;
    }
    Ok(())
}
