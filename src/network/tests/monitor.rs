use std::collections::VecDeque;
use std::net::Ipv4Addr;
use std::time::Duration;

use quorate_proto::agent::MapPeer;

use super::{sample, topology};
use crate::monitor::path::{Probe, Response};
use crate::monitor::schedule::{MAX_PROBES, Schedule, TICK};
use crate::probe::SMALLEST;
use crate::{Fault, Faults};

#[derive(Clone, Copy, Debug)]
struct Link {
    /// The largest packet that passes.
    carries: u32,
    peer_mtu: u32,
    has_daemon: bool,
    /// In ticks.
    delay: usize,
    /// Only one in this many ticks gets responses.
    one_in: usize,
}

const GOOD: Link = Link { carries: 1450, peer_mtu: 1450, has_daemon: true, delay: 0, one_in: 1 };
const DEAD: Link = Link { carries: 0, ..GOOD };
const NARROW: Link = Link { carries: 1442, ..GOOD };
const NO_DAEMON: Link = Link { has_daemon: false, ..GOOD };

impl Link {
    fn responses(self, probe: Probe) -> impl Iterator<Item = Response> {
        let echo = |size| (self.has_daemon && size <= self.carries).then_some(Response::Echo(size));
        let kernel = if self.has_daemon { Response::Accepted(self.peer_mtu - 52) } else { Response::Refused };
        let kernel = (probe.with_connection && self.carries > 0).then_some(kernel);
        [echo(probe.size), echo(SMALLEST).filter(|_| probe.with_small), kernel].into_iter().flatten()
    }
}

#[derive(Default)]
struct Bench {
    schedule: Schedule,
    ticks: usize,
    in_flight: VecDeque<Vec<(Ipv4Addr, Response)>>,
}

impl Bench {
    fn new(nodes: u32, known: &Faults) -> Self {
        let desired = sample(|map| {
            for id in 3..=nodes {
                let subnet = format!("10.{}.{}.0/24", 210 + id / 256, id % 256);
                map.peers.insert(id, MapPeer { address: "10.0.0.3".into(), subnet, ..MapPeer::default() });
            }
        });
        let mut bench = Self::default();
        bench.schedule.update(&topology(&desired), known);
        bench
    }

    /// Returns the number of probes.
    fn tick(&mut self, link: Link) -> usize {
        self.ticks += 1;
        let probes = self.schedule.tick(|_| true);
        let answered = probes.iter().filter(|_| self.ticks.is_multiple_of(link.one_in));
        let responses =
            answered.flat_map(|&(peer, probe)| link.responses(probe).map(move |one| (peer, one))).collect();
        self.in_flight.push_back(responses);
        if self.in_flight.len() > link.delay {
            for (peer, response) in self.in_flight.pop_front().unwrap() {
                self.schedule.record(peer, response);
            }
        }
        probes.len()
    }

    /// How long the tunnel to n2 takes to get this verdict, if it does.
    fn time_to(&mut self, link: Link, verdict: Option<Fault>) -> Option<Duration> {
        let ticks = (1..500_u32).find(|_| {
            self.tick(link);
            self.schedule.faults().get(&2).copied() == verdict
        });
        ticks.map(|ticks| TICK * ticks)
    }
}

#[test]
fn a_fault_and_its_end_are_each_found_within_two_seconds() {
    for (link, fault) in [(DEAD, Fault::Dead), (NARROW, Fault::DropsLarge)] {
        for phase in 0..3 {
            let mut bench = Bench::new(2, &Faults::new());
            for _ in 0..phase {
                bench.tick(GOOD);
            }
            assert!(bench.time_to(link, Some(fault)).unwrap() <= Duration::from_secs(2));
            assert_eq!(bench.time_to(link, None), None);
            assert!(bench.time_to(GOOD, None).unwrap() <= Duration::from_secs(2));
        }
    }
}

#[test]
fn a_peer_of_the_other_address_family_counts_as_dead() {
    let desired = sample(|map| map.peers.get_mut(&2).unwrap().address = "fd00::2".into());
    let mut schedule = Schedule::default();
    schedule.update(&topology(&desired), &Faults::new());
    assert_eq!(schedule.faults(), Faults::from([(2, Fault::Dead)]));
}

#[test]
fn a_tunnel_that_carries_traffic_has_no_fault() {
    let smaller_mtu = Link { carries: 1350, peer_mtu: 1350, ..GOOD };
    for link in [NO_DAEMON, smaller_mtu, Link { delay: 6, ..GOOD }, Link { one_in: 5, ..GOOD }] {
        for fault in [Fault::Dead, Fault::DropsLarge] {
            assert_eq!(Bench::new(2, &Faults::new()).time_to(link, Some(fault)), None, "{link:?}");
        }
    }
}

#[test]
fn the_peers_kernel_alone_disproves_a_dead_tunnel_but_not_the_loss_of_large_packets() {
    for (fault, ends) in [(Fault::Dead, true), (Fault::DropsLarge, false)] {
        assert_eq!(Bench::new(2, &[(2, fault)].into()).time_to(NO_DAEMON, None).is_some(), ends);
    }
}

#[test]
fn a_large_cluster_is_covered_within_the_budget() {
    let mut bench = Bench::new(2000, &Faults::new());
    for (link, budget, faults) in [(GOOD, MAX_PROBES, 0), (DEAD, 2 * MAX_PROBES, 1999), (GOOD, MAX_PROBES, 0)]
    {
        assert_eq!((0..350).map(|_| bench.tick(link)).max(), Some(budget));
        assert_eq!(bench.schedule.faults().len(), faults);
    }
}
