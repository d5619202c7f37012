//! Judges the tunnel to one peer from the responses to its probes.
//!
//! It counts probes and not time, so a stall of this daemon is never taken for a fault of the tunnel.

use super::loss::Loss;
use crate::Fault;
use crate::probe::SMALLEST;

/// A verdict follows this many full-size probes in a row without a response.
const ATTEMPTS: u32 = 7;
/// The attempts that also open TCP connections.
const CONNECT_ATTEMPTS: [u32; 2] = [3, 5];
/// A single small response may be the first packet after an outage, or the last before one.
const MIN_SMALL_RESPONSES: u32 = 2;
/// A fault ends with this many full-size responses.
const RECOVERY_RESPONSES: u32 = 3;
/// The IPv4 and TCP headers.
const TCP_HEADERS: u32 = 40;
/// The timestamp option, which the kernel subtracts from a segment size if it is in use.
const TCP_OPTIONS: u32 = 12;

/// What to send to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Probe {
    /// The size of a full packet.
    pub(crate) size: u32,
    /// Whether a small packet follows it.
    pub(crate) with_small: bool,
    /// Whether to open TCP connections, which the peer's kernel accepts or refuses without its daemon.
    pub(crate) with_connection: bool,
}

/// What came back from a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Response {
    /// Its daemon returned a packet of this size.
    Echo(u32),
    /// Its kernel accepted a connection, with this maximum segment size.
    Accepted(u32),
    /// Its kernel refused a connection.
    Refused,
}

/// What has happened since the last full-size response or verdict.
#[derive(Debug, Default)]
struct Round {
    attempts: u32,
    small_responses: u32,
    has_reached_kernel: bool,
}

#[derive(Debug)]
pub(super) struct Path {
    /// The verdict on the last probes that were lost in a row.
    fault: Option<Fault>,
    loss: Loss,
    size: u32,
    round: Round,
    /// Full-size responses since the last verdict.
    passes: u32,
}

impl Path {
    pub(super) fn new(mtu: u32, fault: Option<Fault>) -> Self {
        let loss = Loss::new(fault == Some(Fault::Lossy));
        Self { fault: fault.filter(|_| !loss.is_lossy), loss, size: mtu, round: Round::default(), passes: 0 }
    }

    pub(super) fn fault(&self) -> Option<Fault> {
        match self.fault {
            // Chance makes it lose only the large probes now and then.
            None | Some(Fault::DropsLarge) if self.loss.is_lossy => Some(Fault::Lossy),
            fault => fault,
        }
    }

    /// The unanswered probes of a tunnel that still gets traffic. If there are any, the next is urgent.
    pub(super) fn suspicion(&self) -> u32 {
        if self.fault.is_some() { 0 } else { self.round.attempts }
    }

    pub(super) fn next_probe(&mut self) -> Probe {
        if self.round.attempts >= ATTEMPTS {
            self.fault = self.verdict();
            self.round = Round::default();
            self.passes = 0;
        }
        self.round.attempts += 1;
        self.loss.send();
        let Round { attempts, has_reached_kernel, .. } = self.round;
        Probe {
            size: self.size,
            with_small: attempts > 1,
            with_connection: CONNECT_ATTEMPTS.contains(&attempts) && !has_reached_kernel,
        }
    }

    fn verdict(&self) -> Option<Fault> {
        match self.round {
            Round { small_responses: MIN_SMALL_RESPONSES.., .. } => Some(Fault::DropsLarge),
            Round { small_responses: 1, .. } => self.fault,
            // Only the peer's daemon is silent, so nothing new is known about large packets.
            Round { has_reached_kernel: true, .. } => self.fault.filter(|fault| *fault == Fault::DropsLarge),
            _ => Some(Fault::Dead),
        }
    }

    pub(super) fn record(&mut self, response: Response) {
        match response {
            Response::Echo(size) if size >= self.size => {
                self.loss.receive(self.round.attempts > 1);
                self.round = Round::default();
                self.passes = self.passes.saturating_add(1);
                self.fault = self.fault.filter(|_| self.passes < RECOVERY_RESPONSES);
            }
            // On a slow path it trails the full-size response that has ended its round.
            Response::Echo(_) if self.round.attempts < 2 => {}
            Response::Echo(_) => self.round.small_responses = self.round.small_responses.saturating_add(1),
            // The peer has a smaller MTU. That is no fault, because its tasks ask for smaller segments too.
            Response::Accepted(segment) if segment + TCP_HEADERS + TCP_OPTIONS < self.size => {
                self.size = SMALLEST.max(segment + TCP_HEADERS);
                self.round = Round::default();
            }
            Response::Accepted(_) | Response::Refused => self.round.has_reached_kernel = true,
        }
    }
}
