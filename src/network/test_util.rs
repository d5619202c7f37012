//! The name server without its sockets, for the fuzz target.

use std::net::IpAddr;

use quorate_proto::agent::NetworkMap;

use crate::dns::answer::{Answer, answer};
use crate::dns::zone::Zone;

/// Responds to queries from one network map, and never forwards.
#[derive(Debug)]
pub struct NameServer(Zone);

impl NameServer {
    /// Indexes the map.
    #[must_use]
    pub fn new(map: NetworkMap) -> Self {
        Self(Zone::new(&map.into()))
    }

    /// The response that `client` gets if no upstream server responds.
    #[must_use]
    pub fn respond(&self, client: IpAddr, query: &[u8], tcp: bool) -> Option<Vec<u8>> {
        let (Answer::Respond(response) | Answer::Forward(response)) = answer(&self.0, client, query, tcp)?;
        Some(response)
    }
}
