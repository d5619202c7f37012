//! Finds an address at which this computer reaches a manager that was set up over SSH.

use std::time::Duration;

use quorate_client::Options;
use quorate_daemon_shared::addresses::with_port;
use quorate_wire::api::GetCaRequest;

use super::machine::Machine;
use crate::cli::connection;
use crate::cli::contexts_file::Saved;

const DEADLINE: Duration = Duration::from_secs(5);

/// Whether the cluster of `saved` answers at its addresses and accepts its credentials.
pub(super) async fn works(saved: &Saved) -> bool {
    let options = Options { deadline: DEADLINE, learns: false, ..Options::default() };
    let Ok(client) = connection::client(saved, options) else { return false };
    client.get_ca(GetCaRequest::default()).await.is_ok()
}

/// The port of `advertised` on the host that SSH connects to, if the cluster answers there. Cloud machines often
/// advertise a private address, and are reached from outside through a public one.
pub(super) async fn through_ssh_host(
    machine: &Machine<'_>,
    saved: &Saved,
    advertised: &str,
) -> Option<String> {
    let port = advertised.rsplit_once(':')?.1.parse().ok()?;
    let address = with_port(&machine.ssh.host_name().await?, port);
    let is_new = address != advertised;
    (is_new && works(&Saved { managers: vec![address.clone()], ..saved.clone() }).await).then_some(address)
}
