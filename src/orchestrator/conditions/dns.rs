//! Routed hosts whose DNS records the cluster should keep, and does not.

use quorate_state::{State, dns::DnsStatus, notification::with_reason, pb::DnsHost};

use super::{Condition, Severity};

pub(super) fn of_host(view: &State, namespace: &str, host: &str) -> Option<Condition> {
    let new = |severity, reason, message: String| {
        Condition::new(severity, reason, format!("host {host}"), message, "see quorate gateway dns records")
            .of_kind("dns")
    };
    let has_records = view.get::<DnsHost>(host).is_some_and(|stored| !stored.addresses.is_empty());
    Some(match view.dns_status(namespace, host)? {
        DnsStatus::Published => return None,
        DnsStatus::Pending => {
            new(Severity::Pending, "publishing", "its DNS records are being created".to_owned())
        }
        // Someone has added an address beside the cluster's, which still get visitors.
        DnsStatus::Conflict(why) if has_records => new(Severity::Degraded, "conflict", why),
        DnsStatus::Conflict(why) => new(Severity::Down, "conflict", why).blocking(),
        DnsStatus::Failed(why) if has_records => {
            new(Severity::Degraded, "stale", with_reason("its DNS records cannot be updated", &why))
        }
        DnsStatus::Failed(why) => {
            new(Severity::Down, "no-records", with_reason("its DNS records cannot be created", &why))
        }
    })
}
