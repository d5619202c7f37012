//! One network namespace per manager, joined by a bridge, so that traffic between any two can be dropped.
//!
//! Agents, clients and the harness use the bridge itself. Needs [private namespaces](crate::harness::system::namespaces).

use std::net::Ipv4Addr;

use anyhow::Result;

use crate::harness::system::namespaces::run;

/// The network's name for manager `index`.
fn name(index: usize) -> String {
    format!("m{}", index + 1)
}

/// The address of manager `index`.
const fn address(index: usize) -> Ipv4Addr {
    // A cluster has a handful.
    Ipv4Addr::new(10, 77, 0, index as u8 + 1)
}

/// The networks.
#[derive(Clone, Copy, Debug)]
pub struct Net {
    managers: usize,
}

impl Net {
    /// Creates the namespaces and links.
    ///
    /// # Errors
    /// A network command fails.
    pub fn lay(managers: usize) -> Result<Self> {
        run(&["ip", "link", "add", "switch", "type", "bridge"])?;
        run(&["ip", "address", "add", "10.77.0.254/24", "dev", "switch"])?;
        run(&["ip", "link", "set", "switch", "up"])?;
        for index in 0..managers {
            let name = name(index);
            let cable = format!("to-{name}");
            let address = format!("{}/24", address(index));
            run(&["ip", "netns", "add", &name])?;
            run(&["ip", "link", "add", &cable, "type", "veth", "peer", "name", "eth0", "netns", &name])?;
            run(&["ip", "link", "set", &cable, "master", "switch", "up"])?;
            run(&["ip", "-n", &name, "address", "add", &address, "dev", "eth0"])?;
            run(&["ip", "-n", &name, "link", "set", "eth0", "up"])?;
            run(&["ip", "-n", &name, "link", "set", "lo", "up"])?;
        }
        Ok(Self { managers })
    }

    /// The number of managers.
    pub const fn managers(&self) -> usize {
        self.managers
    }

    /// The managers' addresses.
    pub fn addresses(&self) -> Vec<Ipv4Addr> {
        (0..self.managers).map(address).collect()
    }

    /// The command prefix that runs a program in a manager's namespace.
    pub fn inside(index: usize) -> Vec<String> {
        vec!["/usr/bin/nsenter".to_owned(), format!("--net=/run/netns/{}", name(index)), "--".to_owned()]
    }

    /// Drops packets from manager `from` to manager `to`.
    ///
    /// # Errors
    /// A network command fails.
    pub fn lose(&self, from: usize, to: usize) -> Result<()> {
        self.filter(to, &["-A", "INPUT", "-s", &address(from).to_string(), "-j", "DROP"])
    }

    /// Removes all filters.
    ///
    /// # Errors
    /// A network command fails.
    pub fn heal(&self) -> Result<()> {
        (0..self.managers).try_for_each(|index| self.filter(index, &["-F"]))
    }

    /// Changes the iptables rules for a manager's incoming packets.
    ///
    /// # Errors
    /// The command fails.
    pub fn filter(&self, index: usize, rule: &[&str]) -> Result<()> {
        let inside = Self::inside(index);
        let inside: Vec<&str> = inside.iter().map(String::as_str).collect();
        run(&[&inside, ["iptables", "-w"].as_slice(), rule].concat())
    }
}
