//! Closed-loop clients: each calls again as soon as it has a response.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Result, bail};
use quorate_base::sync::lock;
use quorate_base::{Clock, TaskGroup, TaskKind};

use crate::check::durations::Spans;
use crate::harness::target::{Member, TRY};

/// Clients that share one connection: our managers take at most 200 calls at once on each.
pub const PER_CONNECTION: usize = 64;

/// The result of a call that did not fail.
pub trait Served {
    /// False if it was refused until the time was up. It is then not measured, and its client stops.
    fn is_served(&self) -> bool;
}

impl Served for () {
    fn is_served(&self) -> bool {
        true
    }
}

impl Served for bool {
    fn is_served(&self) -> bool {
        *self
    }
}

/// Opens the fewest connections that the clients can share, spread evenly over the members.
///
/// # Errors
/// An address is invalid.
pub fn connections<M: Member>(members: &[M], clients: usize) -> Result<Vec<M>> {
    let wanted = clients.div_ceil(PER_CONNECTION).next_multiple_of(members.len().max(1));
    members.iter().cycle().take(wanted).map(Member::again).collect()
}

/// Runs `clients` clients for `span`, spread over the members. Each call gets its connection, client number and
/// sequence number.
///
/// # Errors
/// When a call fails.
pub async fn run<M: Member, R: Served + Send, F: Future<Output = Result<R, String>> + Send>(
    members: &[M],
    clients: usize,
    span: Duration,
    group: &TaskGroup,
    call: impl Fn(Arc<M>, usize, usize) -> F + Clone + Send + 'static,
) -> Result<Spans> {
    let clock = Clock::system();
    let group = group.child("clients");
    let measured = Arc::new(Mutex::new(Vec::new()));
    let connections: Vec<Arc<M>> = connections(members, clients)?.into_iter().map(Arc::new).collect();
    let end = clock.monotonic().saturating_add(span);
    for number in 0..clients {
        let members = share(&connections, clients, number);
        let call = call.clone();
        let measured = Arc::clone(&measured);
        let clock = clock.clone();
        group.spawn(TaskKind::critical("client").drains(), async move {
            let mut own = Vec::new();
            let mut now = clock.monotonic();
            for member in members.iter().cycle() {
                if now >= end {
                    break;
                }
                let is_served = call(Arc::clone(member), number, own.len()).await?.is_served();
                if !is_served {
                    break;
                }
                let then = clock.monotonic();
                own.push(then.since(now));
                now = then;
            }
            lock(&measured).extend(own);
            Ok::<(), String>(())
        });
    }
    group.shutdown(span + TRY).await;
    if let Some(failure) = group.failure() {
        bail!("a call failed: {failure}");
    }
    let spans = lock(&measured).drain(..).collect();
    Ok(spans)
}

/// A client's connections: one shared, or several in rotation if there are more connections than clients.
fn share<T: Clone>(connections: &[T], clients: usize, number: usize) -> Vec<T> {
    let first = number % connections.len().max(1);
    connections.iter().skip(first).step_by(clients.max(1)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_client_has_a_connection_and_every_connection_a_client() {
        let connections = [0, 1, 2];
        assert_eq!(share(&connections, 1, 0), [0, 1, 2]);
        assert_eq!([0, 1].map(|number| share(&connections, 2, number)), [vec![0, 2], vec![1]]);
        let many: Vec<Vec<i32>> = (0..4).map(|number| share(&connections, 4, number)).collect();
        assert_eq!(many, [[0], [1], [2], [0]]);
    }
}
