//! `port-forward`

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use clap::Args;
use clap_complete::ArgValueCandidates;
use futures::StreamExt as _;
use futures::stream::{self, FuturesUnordered};
use quorate_base::Backoff;
use quorate_base::durable::error_text;
use quorate_client::{ClientError, PortConnection};
use quorate_wire::api::ForwardPortStart;
use quorate_wire::status::Reason;
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::SignalKind;
use tokio::sync::Semaphore;

use super::job::warn;
use super::task::exec::{target, terminal::signals};
use crate::cli::complete;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::print::say;
use crate::cli::wait::has_reason;
use crate::render::style::Tint;
use crate::render::words::printable;

const EXAMPLES: &str = "\
Runs until it is interrupted. Each connection goes through the API to a port of the task, which need not be published and
may listen on the task's 127.0.0.1.

Examples:
  # Reach a database at 127.0.0.1:15432
  quorate port-forward shop-db 15432:5432
  # Forward the same port, and a free one, to the second replica
  quorate port-forward 'web[1]' 8080 :9090";

/// Further connections wait until one closes. This is also a credential's limit on one node.
const MAX_CONNECTIONS: usize = 128;
/// How many connections are opened at a time, which spares the agent's other requests.
const MAX_OPENING: usize = 8;
const MAX_RETRIES: u32 = 4;
const BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(200), Duration::from_secs(2));
/// The pause after accepting has failed, usually for lack of file descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct PortForwardArgs {
    /// A job, for its first running replica; JOB[SLOT]; or a task ID such as t42
    #[arg(add = ArgValueCandidates::new(complete::jobs_and_tasks))]
    task: String,
    /// TCP ports, each as LOCAL:REMOTE, as PORT for both, or as :REMOTE for a free local port
    #[arg(required = true, value_name = "[LOCAL:]REMOTE", value_parser = Ports::parse)]
    ports: Vec<Ports>,
    /// Local address to listen on. Whoever can connect to it reaches the task as you
    #[arg(long, value_name = "IP", default_value_t = Ipv4Addr::LOCALHOST.into())]
    address: IpAddr,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Ports {
    /// 0 for any free port.
    local: u16,
    remote: u16,
}

impl Ports {
    fn parse(text: &str) -> Result<Self, String> {
        let plain = text.strip_suffix("/tcp").unwrap_or(text);
        let (local, remote) = plain.split_once(':').unwrap_or((plain, plain));
        let local = if local.is_empty() { Some(0) } else { local.parse().ok() };
        let remote = remote.parse().ok().filter(|port| *port > 0);
        let ports = local.zip(remote).map(|(local, remote)| Self { local, remote });
        ports.ok_or_else(|| "expected TCP ports from 1 to 65535, as in 5432, 15432:5432 or :5432".to_owned())
    }
}

struct Forwarder<'a> {
    context: &'a Context,
    /// As the user wrote it. It is resolved for each connection, so forwarding outlives the replacement of a task.
    task: &'a str,
    opening: Semaphore,
}

pub(super) async fn run(context: &Context, args: PortForwardArgs) -> Result<(), Failure> {
    let forwarder = Forwarder { context, task: &args.task, opening: Semaphore::new(MAX_OPENING) };
    let mut interrupt = signals(SignalKind::interrupt())?;
    let mut terminate = signals(SignalKind::terminate())?;
    let mut listeners = Vec::new();
    for ports in &args.ports {
        forwarder.open(ports.remote, true).await?;
        listeners.push((listen(SocketAddr::new(args.address, ports.local)).await?, ports.remote));
    }
    if !args.address.is_loopback() {
        warn(&context.global, &format!("anyone who can connect to {} reaches the task", args.address));
    }
    for ((_, local), remote) in &listeners {
        let forward = json!({"address": local.to_string(), "task": args.task, "port": remote});
        context.written(&forward, &local.to_string(), || {
            format!("forwarding {local} to port {remote} of {}", args.task)
        })?;
    }

    let accepting = listeners.iter().map(|((listener, _), remote)| {
        Box::pin(stream::repeat(()).then(move |()| async move { (accept(context, listener).await, *remote) }))
    });
    let mut accepted = stream::select_all(accepting);
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            Some((socket, remote)) = accepted.next(), if connections.len() < MAX_CONNECTIONS => {
                connections.push(forwarder.serve(socket, remote));
            }
            Some(result) = connections.next() => {
                if let Err(failure) = result {
                    report(context, failure.message());
                }
            }
            _ = interrupt.recv() => return Ok(()),
            _ = terminate.recv() => return Ok(()),
        }
    }
}

async fn listen(address: SocketAddr) -> Result<(TcpListener, SocketAddr), Failure> {
    let bound = TcpListener::bind(address).await.and_then(|listener| Ok((listener.local_addr()?, listener)));
    let (local, listener) = bound.map_err(|error| {
        Failure::new(exit::ERROR, format!("cannot listen on {address}: {}", error_text(&error)))
            .hint("choose another local port with LOCAL:REMOTE, or any free one with :REMOTE")
    })?;
    Ok((listener, local))
}

async fn accept(context: &Context, listener: &TcpListener) -> TcpStream {
    loop {
        match listener.accept().await {
            Ok((socket, _)) => return socket,
            Err(error) => report(context, &format!("cannot accept a connection: {}", error_text(&error))),
        }
        context.clock.sleep(ACCEPT_RETRY).await;
    }
}

fn may_pass(error: &ClientError) -> bool {
    let reasons = [Reason::AgentUnreachable, Reason::Overloaded, Reason::NoLeader, Reason::NotLeader];
    match error {
        ClientError::Foreign { code, .. } => *code == tonic::Code::Unavailable,
        ClientError::Unreachable { .. } => true,
        other => reasons.into_iter().any(|reason| has_reason(other, reason)),
    }
}

/// Reports the failure of one connection. No output format hides it, because its client sees only a reset.
fn report(context: &Context, text: &str) {
    say(&format!("{} {}", context.global.style().tint(Tint::Warn, "warning:"), printable(text)));
}

impl Forwarder<'_> {
    /// Nothing has been sent yet, so a busy node or a change of leader is worth another attempt.
    async fn open(&self, port: u16, validate_only: bool) -> Result<PortConnection, Failure> {
        let _turn = self.opening.acquire().await;
        let mut attempt = 0;
        loop {
            let task = target::resolve(self.context, self.task).await?;
            let start = ForwardPortStart { task, port: port.into(), validate_only };
            match self.context.client.forward_port(start).await {
                Err(error) if attempt < MAX_RETRIES && may_pass(&error) => {}
                opened => return Ok(opened?),
            }
            self.context.clock.sleep(BACKOFF.nominal(attempt)).await;
            attempt += 1;
        }
    }

    async fn serve(&self, socket: TcpStream, port: u16) -> Result<(), Failure> {
        // Setting an option fails only if the socket is closed already, which the next read or write shows.
        let _closed = socket.set_nodelay(true);
        let connection = self.open(port, false).await.inspect_err(|_| drop(socket.set_zero_linger()))?;
        Ok(connection.carry(socket).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_written_as_for_kubectl() {
        for (text, local, remote) in
            [("80", 80, 80), ("8080:80", 8080, 80), (":80", 0, 80), ("0:80/tcp", 0, 80)]
        {
            assert_eq!(Ports::parse(text), Ok(Ports { local, remote }));
        }
        for text in ["", "0", "80:", "65536", "53/udp", "a:80", "0.0.0.0:80:80"] {
            assert!(Ports::parse(text).is_err(), "{text}");
        }
    }
}
