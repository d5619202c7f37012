//! Sends [challenges] on the connections across a tunnel that has died or recovered.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddrV4;
use std::time::Duration;

use ipnet::Ipv4Net;
use nix::libc;
use socket2::{Domain, Socket, Type};
use tokio::sync::watch;
use tokio::time::timeout;

use super::command::run;
use crate::plan::challenges::{self, Challenge};
use crate::plan::losses::Losses;

/// A challenge can be lost, and Linux responds to only two a second on one connection.
const ROUNDS: u32 = 3;
const INTERVAL: Duration = Duration::from_secs(1);

/// Follows the losses whose rules are loaded.
pub(crate) async fn follow(mut losses: watch::Receiver<Losses>) {
    let mut silent = BTreeSet::new();
    while losses.changed().await.is_ok() {
        // A node that is no longer silent may have rebooted, and forgotten its connections.
        let mut affected = silent.clone();
        let mut rounds = 0;
        while rounds < ROUNDS {
            silent.clone_from(&losses.borrow_and_update().silent);
            affected.extend(silent.iter().copied());
            if let Err(error) = round(&silent, &affected).await {
                tracing::warn!(error, "idle connections to lost nodes stay open");
            }
            let has_changed = matches!(timeout(INTERVAL, losses.changed()).await, Ok(Ok(())));
            rounds = if has_changed { 0 } else { rounds + 1 };
        }
    }
}

async fn round(silent: &BTreeSet<Ipv4Net>, affected: &BTreeSet<Ipv4Net>) -> Result<(), String> {
    let listing = run("conntrack -L -f ipv4 -p tcp", "").await?;
    let planned = challenges::plan(affected, &listing);
    let sent = quorate_base::tasks::compute(move || send(&planned)).await;
    // Without its entry, a client's next SYN is balanced anew.
    for task in challenges::unanswered(silent, &listing) {
        let _expired = run(&format!("conntrack -D -p tcp --state SYN_SENT --reply-src {task}"), "").await;
    }
    match sent {
        Ok(Err(error)) => Err(format!("cannot open a raw socket: {error}")),
        _ => Ok(()),
    }
}

fn send(challenges: &[Challenge]) -> io::Result<()> {
    let socket = Socket::new(Domain::IPV4, Type::RAW.nonblocking(), Some(libc::IPPROTO_RAW.into()))?;
    for challenge in challenges {
        let destination = SocketAddrV4::new(*challenge.to.ip(), 0);
        // The near end may be gone too.
        let _lost = socket.send_to(&challenge.packet(), &destination.into());
    }
    Ok(())
}
