//! Third-party clients over TLS, directly and through the shipped load balancer configurations.

use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::{Context as _, Result};

use super::LIMIT;
use crate::check::{Rule, Violation};
use crate::harness::clients::api::Api;
use crate::harness::clients::cli::Cli;
use crate::harness::cluster::balancer::{self, Kind};
use crate::harness::cluster::{Cluster, secure};
use crate::harness::term::{Note, Term};
use crate::harness::wait::{Poll, until};

/// The load balancers run in the harness's own network namespace.
const BALANCERS: [(Kind, Ipv4Addr); 2] =
    [(Kind::Haproxy, Ipv4Addr::new(127, 0, 0, 2)), (Kind::Nginx, Ipv4Addr::new(127, 0, 0, 3))];

/// The flags that docs/guides/programs.md and docs/reference/api.md ask for on each manager.
pub(super) fn manager_flags() -> String {
    let names = BALANCERS.map(|(_, address)| format!(" --api-name {address}"));
    format!(" --admin-listen 0.0.0.0{}", names.concat())
}

pub(super) async fn drill(cluster: &mut Cluster, root: &Path, term: &Term) -> Result<Vec<Violation>> {
    let note = Note::default();
    let leader = cluster.ready(LIMIT, &note).await?.index;
    let follower = cluster.managers[(leader + 1) % cluster.managers.len()].api.clone();
    let credentials = follower.credentials.clone();
    let cli = Cli::local(&cluster.plan.quorate, cluster.directory())
        .with("QUORATE", &cluster.plan.quorate.to_string_lossy())
        .with("QUORATE_TLS_CA", &secure::ca_file(cluster)?.to_string_lossy())
        .with("QUORATE_TOKEN", credentials.token.as_deref().context("the harness has no token")?)
        .with("SCRIPT", &root.join("chaos/foreign/tls.sh").to_string_lossy());
    let managers: Vec<Ipv4Addr> = cluster.bed()?.hosts.iter().take(3).map(|host| host.address).collect();
    let mut processes = Vec::new();
    let mut routes = vec![follower];
    for (kind, own) in BALANCERS {
        let mut process = balancer::configure(kind, own, &managers, (root, cluster.directory()))?;
        process.start()?;
        let api = Api::through(kind.name(), &format!("{own}:7443"), &credentials, |endpoint| endpoint)?;
        until(&format!("a route through {}", api.name), LIMIT, async || {
            process.must_run()?;
            Ok(Poll::of(api.status().await))
        })
        .await?;
        processes.push(process);
        routes.push(api);
    }
    let mut violations = check(&cli, &routes, "before", term).await?;
    cluster.kill_manager(leader).await?;
    cluster.elected("a new leader", LIMIT).await?;
    violations.extend(check(&cli, &routes[1..], "after", term).await?);
    cluster.start_manager(leader)?;
    cluster.ready(LIMIT, &note).await?;
    for process in &mut processes {
        process.stop(LIMIT).await?;
    }
    Ok(violations)
}

async fn check(cli: &Cli, routes: &[Api], when: &str, term: &Term) -> Result<Vec<Violation>> {
    let mut found = Vec::new();
    for Api { name, address, .. } in routes {
        let (code, printed) = cli.shell(&format!("\"$SCRIPT\" {address} {name}-{when}")).await?;
        let detail = format!("Through {name}, {when} a leader kill: {}", printed.trim());
        if code == 0 {
            term.tick(&detail);
        } else {
            term.cross(&detail);
            found.push(Violation { rule: Rule::ThirdPartyClientsWork, detail });
        }
    }
    Ok(found)
}
