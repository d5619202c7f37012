//! Opens the port of a disk to its peer, and closes it to everything else.

use super::config::{Attachment, Endpoints};
use super::tools::{Failure, run, run_with};

const TABLE: &str = "inet quorate_disks";

async fn load(script: &str) -> Result<(), Failure> {
    run_with("nft -f -", &[], &format!("add table {TABLE}\n{script}")).await.map(drop)
}

/// Commands that leave the disk with an empty chain, whether or not it had one.
fn empty_chain(disk: &Attachment) -> String {
    let chain = format!("{TABLE} drbd{}", disk.minor);
    format!("add chain {chain} {{ type filter hook input priority -20; }}\nflush chain {chain}\n")
}

/// A packet must pass every table, so a firewall such as ufw needs a rule in its own.
fn exception(Endpoints { own, peer, port, .. }: &Endpoints) -> String {
    format!("INPUT -i qr-+ -s {peer} -d {own} -p tcp --dport {port} -j ACCEPT")
}

/// No task can send from the overlay address of a node.
pub(super) async fn open(disk: &Attachment, endpoints: &Endpoints) -> Result<(), Failure> {
    let Endpoints { own, peer, port, .. } = endpoints;
    let rule = format!("ip daddr {own} tcp dport {port} ip saddr != {peer} drop");
    load(&format!("{}add rule {TABLE} drbd{} {rule}\n", empty_chain(disk), disk.minor)).await?;
    let exception = exception(endpoints);
    if run(&format!("iptables -w -C {exception}"), &[]).await.is_err() {
        let _no_such_firewall = run(&format!("iptables -w -I {exception}"), &[]).await;
    }
    Ok(())
}

/// Removes the rules of a disk that no longer listens.
pub(super) async fn close(disk: &Attachment) {
    let Some(endpoints) = &disk.endpoints else { return };
    let _absent = run(&format!("iptables -w -D {}", exception(endpoints)), &[]).await;
    let _harmless = load(&format!("{}delete chain {TABLE} drbd{}\n", empty_chain(disk), disk.minor)).await;
}

/// Removes the table, once the machine has no disk.
pub(super) async fn remove() {
    let _absent = load(&format!("delete table {TABLE}\n")).await;
}
