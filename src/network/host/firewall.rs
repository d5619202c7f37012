//! Exempts overlay traffic from the drop policies that Docker and host firewalls set in iptables.
//!
//! A packet must pass every table, so an accept in Quorate's own cannot do this. Its drops still apply.

use super::command::{locate, run};
use crate::plan::{DNS_PORT, ECHO_PORT};

/// Adds the rules that are missing.
pub(crate) async fn open() -> Result<(), String> {
    let Some(listing) = list().await? else { return Ok(()) };
    let has = |line: &str| listing.lines().any(|listed| listed == line);
    let chain = if has("-A FORWARD -j DOCKER-USER") { "DOCKER-USER" } else { "FORWARD" };
    for rule in rules(chain).iter().filter(|rule| !has(&format!("-A {rule}"))) {
        run(&format!("iptables -w 5 -I {rule}"), "").await?;
    }
    Ok(())
}

/// Removes the rules.
pub(crate) async fn close() -> Result<(), String> {
    let (listing, ours) =
        (list().await?.unwrap_or_default(), [rules("DOCKER-USER"), rules("FORWARD")].concat());
    for rule in listing.lines().filter_map(|line| line.strip_prefix("-A ")) {
        if ours.iter().any(|own| own == rule) {
            run(&format!("iptables -w 5 -D {rule}"), "").await?;
        }
    }
    Ok(())
}

async fn list() -> Result<Option<String>, String> {
    match locate("iptables") {
        Ok(_) => run("iptables -w 5 -S", "").await.map(Some),
        Err(_) => Ok(None),
    }
}

/// The rules as `iptables -S` prints them.
fn rules(forward: &str) -> [String; 4] {
    [
        format!("{forward} -i qr-+ -j ACCEPT"),
        format!("{forward} -o qr-+ -j ACCEPT"),
        format!("INPUT -i qr-+ -p udp -m udp --dport {DNS_PORT}:{ECHO_PORT} -j ACCEPT"),
        format!("INPUT -i qr-+ -p tcp -m tcp --dport {DNS_PORT} -j ACCEPT"),
    ]
}
