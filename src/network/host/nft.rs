//! Keeps the nftables table equal to the plan.

use std::io::Read as _;

use nix::libc;
use socket2::{Socket, Type};

use super::command::run;
use crate::plan::ruleset::Ruleset;

/// The kernel's table.
#[derive(Debug, Default)]
pub(crate) struct Table {
    loaded: Option<Ruleset>,
    /// The generation that the kernel has unless another program changed any table.
    expected: Option<u32>,
}

impl Table {
    /// Forgets the contents if they may have been changed, so that the next load replaces them. This is much cheaper
    /// than listing the table, and a needless replacement disturbs no traffic.
    pub(crate) fn check(&mut self) -> bool {
        if self.loaded.is_some() && (self.expected.is_none() || generation() != self.expected) {
            tracing::debug!("another program changed the firewall");
            self.loaded = None;
            return false;
        }
        true
    }

    /// Loads `wanted` in one transaction. Returns whether anything was sent.
    pub(crate) async fn load(&mut self, wanted: Ruleset) -> Result<bool, String> {
        if self.loaded.as_ref() == Some(&wanted) {
            return Ok(false);
        }
        let mut updated = false;
        if let Some(old) = self.loaded.take() {
            let result = run("nft -f -", &wanted.changes_from(&old)).await;
            updated = result.inspect_err(|error| tracing::info!(error, "reloading all rules")).is_ok();
        }
        if !updated {
            self.expected = generation();
            run("nft -f -", &wanted.replacement()).await?;
        }
        self.expected = self.expected.map(|generation| generation.wrapping_add(1));
        self.loaded = Some(wanted);
        Ok(true)
    }
}

/// The number of nftables transactions in this namespace. `nft` has no command that prints it.
fn generation() -> Option<u32> {
    const GET_GENERATION: u16 = (libc::NFNL_SUBSYS_NFTABLES << 8 | libc::NFT_MSG_GETGEN) as u16;
    const NEW_GENERATION: u16 = (libc::NFNL_SUBSYS_NFTABLES << 8 | libc::NFT_MSG_NEWGEN) as u16;
    let mut socket =
        Socket::new(libc::AF_NETLINK.into(), Type::RAW, Some(libc::NETLINK_NETFILTER.into())).ok()?;
    socket.set_nonblocking(true).ok()?;
    // An nlmsghdr and an empty nfgenmsg. The response has both, then the generation as its first attribute.
    let flags = libc::NLM_F_REQUEST as u16;
    let request = [&20_u32.to_ne_bytes()[..], &GET_GENERATION.to_ne_bytes(), &flags.to_ne_bytes(), &[0; 12]];
    socket.send(&request.concat()).ok()?;
    let mut response = [0; 256];
    let length = socket.read(&mut response).ok()?;
    let generation = u32::from_be_bytes(response[24..28].try_into().ok()?);
    (length >= 28 && response[4..6] == NEW_GENERATION.to_ne_bytes()).then_some(generation)
}
