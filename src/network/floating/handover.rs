//! Keeps a planned move from cutting short requests.
//!
//! A connection cannot follow the address. So the holder ignores new ones for half a second or more, until its
//! successor has it, and the open ones can finish. A client repeats its SYN after a second, and reaches the successor.

use std::net::IpAddr;
use std::time::Duration;

use crate::host::command;

/// Not the main table, which is replaced whenever it differs from the plan.
const TABLE: &str = "inet quorate_handover";
/// The part of that time that passes before the holder steps down. Its successor then waits for two or three advertisements.
const HEAD_START: Duration = Duration::from_millis(200);

/// Returns when the holder may step down. The kernel ends the pause by itself, whether or not the address has moved.
pub(super) async fn defer_new_connections(address: IpAddr) {
    let set = if address.is_ipv4() { "moving" } else { "moving6" };
    let script = format!(
        "add table {TABLE}
         add set {TABLE} moving {{ type ipv4_addr; flags timeout; }}
         add set {TABLE} moving6 {{ type ipv6_addr; flags timeout; }}
         add chain {TABLE} prerouting {{ type filter hook prerouting priority -310; }}
         flush chain {TABLE} prerouting
         add rule {TABLE} prerouting ip daddr @moving tcp flags & (syn | ack) == syn drop
         add rule {TABLE} prerouting ip6 daddr @moving6 tcp flags & (syn | ack) == syn drop
         add element {TABLE} {set} {{ {address} timeout 1s500ms }}\n"
    );
    if let Err(error) = command::run("nft -f -", &script).await {
        tracing::warn!(error, %address, "moving the floating address without a pause for open requests");
        return;
    }
    tokio::time::sleep(HEAD_START).await;
}

pub(super) async fn clean_up() {
    let _absent = command::run(&format!("nft delete table {TABLE}"), "").await;
}
