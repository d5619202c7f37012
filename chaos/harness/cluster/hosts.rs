//! The managers' hosts: all on 127.0.0.1, or each on its own address.

use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_base::Rng;

use crate::harness::cluster::config::DOCUMENTED;
use crate::harness::faults::net::Net;
use crate::harness::system::process::Program;

/// Maximum number of subnets to try.
const TRIES: usize = 100;

/// The managers' environment. By default they share 127.0.0.1 and use different ports.
#[derive(Clone, Debug, Default)]
pub struct Hosts {
    /// Each manager's address, on which it uses the default ports.
    pub addresses: Vec<Ipv4Addr>,
    /// Each manager's wrapper command, then each agent's, for example to enter a network namespace. `{home}` stands for
    /// its data directory.
    pub within: Vec<Vec<String>>,
    /// The managers' `drain_delay`.
    pub drain: Duration,
}

impl Hosts {
    /// Allocates loopback addresses from 127.x.y.1 for `managers` managers and `guests` other servers.
    ///
    /// # Errors
    /// When the documented ports are taken everywhere.
    pub fn apart(managers: u8, guests: u8, rng: &mut Rng) -> Result<(Self, Vec<Ipv4Addr>)> {
        let mut draw = || u8::try_from(rng.between(1, 254)).unwrap_or(1);
        let all = (0..TRIES)
            .map(|_| {
                let x = draw();
                let y = draw();
                (1..=managers.saturating_add(guests)).map(|n| Ipv4Addr::new(127, x, y, n)).collect::<Vec<_>>()
            })
            .find(|all| all.iter().all(|&address| is_free(address)))
            .context("the documented ports are in use on every address of this machine")?;
        let (managers, guests) = all.split_at(usize::from(managers));
        let hosts = Self { addresses: managers.to_vec(), ..Self::default() };
        Ok((hosts, guests.to_vec()))
    }

    /// Each manager in its namespace of `net`.
    pub fn in_network(net: &Net) -> Self {
        let within = (0..net.managers()).map(Net::inside).collect();
        Self { addresses: net.addresses(), within, ..Self::default() }
    }

    /// Whether any manager has a non-loopback address.
    pub(super) fn beyond_loopback(&self) -> bool {
        self.addresses.iter().any(|address| !address.is_loopback())
    }

    /// How to start a daemon here.
    pub(super) fn program(&self, index: usize, program: Program) -> Program {
        let home = program.log.with_extension("").display().to_string();
        let mut words =
            self.within.get(index).into_iter().flatten().map(|word| word.replace("{home}", &home));
        let Some(first) = words.next() else { return program };
        let own = [program.path.into_os_string()].into_iter().chain(program.args);
        Program { path: first.into(), args: words.map(Into::into).chain(own).collect(), ..program }
    }
}

fn is_free(address: Ipv4Addr) -> bool {
    DOCUMENTED.iter().all(|&port| TcpListener::bind((address, port)).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everybody_has_an_address_with_free_ports() {
        let (hosts, guests) = Hosts::apart(3, 2, &mut Rng::seeded(1)).unwrap();
        let all: std::collections::BTreeSet<_> = hosts.addresses.iter().chain(&guests).collect();
        assert!(all.len() == 5 && all.iter().all(|address| address.is_loopback()));
        assert!(!hosts.beyond_loopback());
    }

    #[test]
    fn what_surrounds_a_manager_comes_before_its_command() {
        let program = Program {
            name: "m1".into(),
            path: "q".into(),
            args: vec!["run".into()],
            log: "/x/m1.log".into(),
        };
        let within = vec![vec![], vec!["nsenter".to_owned(), "{home}.clock".to_owned()]];
        let hosts = Hosts { within, ..Hosts::default() };
        assert_eq!(hosts.program(0, program.clone()).path.to_str(), Some("q"));
        let second = hosts.program(1, program);
        assert_eq!(second.path.to_str(), Some("nsenter"));
        assert_eq!(second.args, ["/x/m1.clock", "q", "run"]);
    }
}
