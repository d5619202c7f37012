//! Finds moved members without a leader.
//!
//! Only a leader can update addresses in the membership, and none can be elected if all members moved at
//! once. A leaderless member therefore probes its configured addresses.

use futures::future::join_all;
use quorate_wire::raft as pb;
use tonic::Status;

use crate::core::Core;
use crate::error::FatalError;
use crate::transport::service::get_cluster;
use crate::types::Peer;

/// The member's advertised address, if it changed. The dialled address is not used, since a DNS name may
/// resolve to several managers.
fn moved<'a>(member: &Peer, response: &'a pb::IdentifyResponse) -> Option<&'a str> {
    let addresses = response.member.as_ref()?.addr.as_str();
    (!addresses.is_empty() && addresses != member.addr).then_some(addresses)
}

impl Core {
    /// Probes the configured addresses and records which members are there.
    pub(crate) async fn look_for_members(&self) {
        let metrics = self.metrics();
        let listed = self.listed.iter().filter(|(name, _)| **name != self.peer.name).map(|(_, addr)| addr);
        let addresses = listed.chain(&self.join).filter(|addr| **addr != self.peer.addr);
        join_all(addresses.map(async |addr| {
            let response = self.identify(addr).await?;
            let ours = get_cluster(&response.cluster).ok()? == self.header.cluster();
            let member = metrics.membership_config.get_node(&response.raft_id).filter(|_| ours)?;
            let now = moved(member, &response).filter(|_| response.raft_id != self.id)?;
            self.peers.is_at(response.raft_id, &member.addr, now);
            Some(())
        }))
        .await;
    }

    /// Fails if another process runs with this Raft id at the member's previous address, since both would
    /// vote.
    ///
    /// # Errors
    /// [`FatalError::Copied`]
    pub(crate) async fn refuse_copy(&self) -> Result<(), FatalError> {
        let metrics = self.metrics();
        let before = metrics.membership_config.get_node(&self.id).map(|peer| &peer.addr);
        let Some(addr) = before.filter(|addr| **addr != self.peer.addr) else { return Ok(()) };
        self.refuse_copy_at(addr).await
    }

    /// Fails if another process runs with this Raft id at `addr`.
    pub(crate) async fn refuse_copy_at(&self, addr: &str) -> Result<(), FatalError> {
        // A clone that advertises its original's address would otherwise only ask itself.
        let Ok(client) = self.peers.without_local_route(addr) else { return Ok(()) };
        let other = self.probe_with(client).await;
        match other.is_ok_and(|(other, _)| other.raft_id == self.id && ![0, self.run].contains(&other.run)) {
            true => Err(FatalError::Copied { addr: addr.to_owned() }),
            false => Ok(()),
        }
    }

    /// Refuses to move member `id` to `addr` while it still runs where it was. A copy may not reach its original to find
    /// that out itself.
    pub(crate) async fn refuse_moving_copy(&self, id: u64, addr: &str) -> Result<(), Status> {
        let membership = self.membership();
        let Some(member) = membership.get_node(&id).filter(|member| member.addr != addr) else {
            return Ok(());
        };
        let (original, moved) = tokio::join!(self.identify(&member.addr), self.identify(addr));
        let Some(original) = original.filter(|original| original.raft_id == id) else { return Ok(()) };
        if moved.is_some_and(|moved| moved.run == original.run) {
            return Ok(());
        }
        Err(Status::unavailable(format!(
            "manager {} still responds at {}, and the same process does not respond at {addr}",
            member.name, member.addr
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_where_it_says_whatever_name_led_to_it() {
        let member = Peer { addr: "10.0.0.2:7422".to_owned(), ..Peer::default() };
        let says = |addr: &str| pb::IdentifyResponse {
            member: Some(pb::Member { addr: addr.to_owned(), ..Default::default() }),
            ..Default::default()
        };
        assert_eq!(moved(&member, &says("10.1.0.2:7422")), Some("10.1.0.2:7422"));
        for same in ["10.0.0.2:7422", ""] {
            assert_eq!(moved(&member, &says(same)), None, "{same:?}");
        }
        assert_eq!(moved(&member, &pb::IdentifyResponse::default()), None);
    }
}
