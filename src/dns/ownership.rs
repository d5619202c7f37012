//! Decides which records of a host may change. A TXT record beside them, the marker, names the cluster that owns them.

use std::{collections::BTreeSet, net::IpAddr};

use crate::record::{Change, Record, Value};

/// Precedes the cluster's ID in a marker.
pub(crate) const MARKER_PREFIX: &str = "quorate-cluster=";

pub(crate) fn marker_name(host: &str) -> String {
    match host.strip_prefix("*.") {
        Some(domain) => format!("_quorate-wildcard.{domain}"),
        None => format!("_quorate.{host}"),
    }
}

/// What a zone has for a host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Found {
    pub(crate) addresses: BTreeSet<IpAddr>,
    /// The target of its CNAME record.
    pub(crate) alias: Option<String>,
    /// The clusters that its markers name.
    pub(crate) owners: Vec<String>,
}

impl Found {
    /// Whether the host has records of its own that lead anywhere.
    pub(crate) fn resolves(&self) -> bool {
        self.alias.is_some() || !self.addresses.is_empty()
    }

    /// Why `cluster` must leave the host alone.
    #[must_use]
    pub fn conflict(&self, cluster: &str, take_over: bool) -> Option<Conflict> {
        if let Some(target) = &self.alias {
            return Some(Conflict::Alias(target.clone()));
        }
        if take_over {
            return None;
        }
        if let Some(other) = self.owners.iter().find(|owner| *owner != cluster) {
            return Some(Conflict::Cluster(other.clone()));
        }
        let is_unmarked = self.owners.is_empty() && !self.addresses.is_empty();
        is_unmarked.then(|| Conflict::Addresses(self.addresses.clone()))
    }
}

/// Records that someone else owns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Conflict {
    /// A CNAME record with this target.
    Alias(String),
    /// The marker of the cluster with this ID.
    Cluster(String),
    /// Addresses that the cluster did not write.
    Addresses(BTreeSet<IpAddr>),
}

impl Conflict {
    /// Says what is in the way, and what to do about it.
    #[must_use]
    pub fn explain(&self, host: &str, zone: &str) -> String {
        let command = format!("quorate gateway dns set {zone}");
        let choices = format!(
            "give {command} the flag --take-over '{host}' to replace them, or --exclude to keep them"
        );
        match self {
            Self::Alias(target) => format!(
                "{host} has a CNAME record for {target:.253} that the cluster does not own: delete it and run \
                 {command}, or keep it with --exclude '{host}'"
            ),
            Self::Cluster(id) => {
                format!("{host} has records that another cluster owns ({id:.64}): {choices}")
            }
            Self::Addresses(addresses) => {
                let some = Vec::from_iter(addresses.iter().take(4).map(ToString::to_string)).join(", ");
                format!("{host} has records that the cluster does not own ({some}): {choices}")
            }
        }
    }
}

/// What the cluster wants of a host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Goal {
    /// The host.
    pub host: String,
    /// The cluster's ID.
    pub cluster: String,
    /// What it should resolve to. Empty gives the host up.
    pub addresses: BTreeSet<IpAddr>,
    /// Further addresses that the cluster may have written.
    pub earlier: BTreeSet<IpAddr>,
    /// Whether an admin allowed replacing the addresses and markers of others.
    pub take_over: bool,
    /// Whether addresses that are there already are written again, for a new TTL.
    pub rewrite: bool,
}

/// How close the cluster may come to a goal.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// What to write.
    pub change: Change,
    /// The cluster's addresses after that.
    pub published: BTreeSet<IpAddr>,
    /// What is left of others.
    pub conflict: Option<Conflict>,
}

/// Plans the way from what was `found` to `goal`.
#[must_use]
pub fn plan(found: &Found, goal: &Goal) -> Plan {
    if let Some(conflict) = found.conflict(&goal.cluster, goal.take_over) {
        return Plan { conflict: Some(conflict), ..Plan::default() };
    }
    let is_ours = |one: &IpAddr| goal.take_over || goal.addresses.contains(one) || goal.earlier.contains(one);
    let (ours, foreign): (BTreeSet<IpAddr>, BTreeSet<IpAddr>) =
        found.addresses.iter().copied().partition(is_ours);
    let conflict = (!foreign.is_empty()).then_some(Conflict::Addresses(foreign));
    let gives_up = goal.addresses.is_empty();
    let was_pointed_elsewhere = ours.is_empty() && conflict.is_some();
    if was_pointed_elsewhere && !gives_up {
        return Plan { conflict, ..Plan::default() };
    }

    let address = |one: &IpAddr| Record { name: goal.host.clone(), value: Value::Address(*one) };
    let marker = |cluster: &String| Record {
        name: marker_name(&goal.host),
        value: Value::Text(format!("{MARKER_PREFIX}{cluster}")),
    };
    // The marker comes first and goes last, so that an interrupted change leaves no address without an owner.
    let mut change = Change::default();
    if !gives_up && !found.owners.contains(&goal.cluster) {
        change.add.push(marker(&goal.cluster));
        change.claims = found.addresses.is_empty().then(|| goal.host.clone());
    }
    change.add.extend(goal.addresses.iter().filter(|one| goal.rewrite || !ours.contains(*one)).map(address));
    change.remove.extend(ours.difference(&goal.addresses).map(address));
    change.remove.extend(found.owners.iter().filter(|owner| gives_up || **owner != goal.cluster).map(marker));
    Plan { change, published: goal.addresses.clone(), conflict }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each digit stands for an address.
    fn addresses(digits: &str) -> BTreeSet<IpAddr> {
        digits.chars().map(|digit| format!("192.0.2.{digit}").parse().unwrap()).collect()
    }

    fn steps(change: &Change) -> String {
        let short = |record: &Record| match &record.value {
            Value::Address(address) => address.to_string().replace("192.0.2.", ""),
            Value::Text(text) => text.replace(MARKER_PREFIX, ""),
        };
        let added = change.add.iter().map(|record| format!("+{}", short(record)));
        added.chain(change.remove.iter().map(|record| format!("-{}", short(record)))).collect()
    }

    #[test]
    fn only_what_the_cluster_wrote_changes() {
        for (present, owner, wanted, take_over, expected, has_conflict) in [
            ("", None, "12", false, "+us+1+2", false),
            ("12", Some("us"), "12", false, "", false),
            ("1", Some("us"), "2", false, "+2-1", false),
            ("12", Some("us"), "", false, "-1-2-us", false),
            ("1", None, "12", false, "", true),
            ("1", None, "", false, "", true),
            ("", Some("them"), "1", false, "", true),
            ("19", Some("us"), "2", false, "+2-1", true),
            ("9", Some("us"), "2", false, "", true),
            ("19", Some("us"), "", false, "-1-us", true),
            ("9", Some("them"), "1", true, "+us+1-9-them", false),
        ] {
            let owners = Vec::from_iter(owner.map(str::to_owned));
            let found = Found { addresses: addresses(present), alias: None, owners };
            let goal = Goal {
                cluster: "us".into(),
                addresses: addresses(wanted),
                earlier: addresses("123"),
                take_over,
                ..Goal::default()
            };
            let plan = plan(&found, &goal);
            assert_eq!(steps(&plan.change), expected, "{found:?} {wanted}");
            assert_eq!(plan.conflict.is_some(), has_conflict, "{found:?} {wanted}");
        }
    }

    #[test]
    fn an_alias_is_never_replaced() {
        let found = Found { alias: Some("cdn.test".into()), ..Found::default() };
        let goal = Goal { addresses: addresses("1"), take_over: true, ..Goal::default() };
        let conflict = Some(Conflict::Alias("cdn.test".into()));
        assert_eq!(plan(&found, &goal), Plan { conflict, ..Plan::default() });
    }
}
