//! Decides which alerts open and which are resolved.
//!
//! Each subject gets a verdict in every pass, and the verdicts are compared with the open alerts in the state. A new
//! leader therefore announces exactly what its predecessor had not.

mod backups;
mod certificates;
mod crashes;
mod history;
mod image_updates;
mod incidents;
mod jobs;
mod machines;
mod promises;
mod sites;
mod sources;
mod stacks;
mod survey;
mod volumes;

use std::{collections::BTreeMap, time::Duration};

use quorate_base::time::Timestamp;
use quorate_model::NodeId;
use quorate_state::{State, notification::incidents::has_cause, pb::AlertTransition};

pub use self::history::History;
pub use self::sites::SiteObservation;
pub use self::stacks::StackObservation;
use self::survey::Survey;

/// The most transitions of one pass, which bounds its log entry. The next pass continues.
pub const MAX_TRANSITIONS: usize = 200;

/// What the leader knows beyond the state.
#[derive(Debug, Clone, Default)]
pub struct Observations {
    /// The leader's clock.
    pub now: Timestamp,
    /// The members of the Raft group.
    pub managers: Vec<ManagerObservation>,
    /// The disks of the nodes that have reported one to this leader.
    pub node_disks: BTreeMap<NodeId, DiskUse>,
    /// The certificates of routed hosts and of the CA.
    pub certificates: Vec<CertificateObservation>,
    /// The status of every stack.
    pub stacks: Vec<StackObservation>,
    /// The gateways, and the sites outside stacks.
    pub sites: Vec<SiteObservation>,
    /// For how long each ready node has lacked a runtime, or has had all. See [`History`].
    pub runtimes: BTreeMap<NodeId, Duration>,
}

/// A manager as the leader sees it.
#[derive(Debug, Clone, Default)]
pub struct ManagerObservation {
    /// Its name.
    pub name: String,
    /// Whether it has responded to this leader just now.
    pub is_responding: bool,
    /// How long this leader has not heard from it.
    pub silence: Duration,
    /// What it last said about itself, if it could be asked.
    pub checkup: Option<Checkup>,
}

/// What only a manager itself knows.
#[derive(Debug, Clone, Default)]
pub struct Checkup {
    /// The file system of its data directory.
    pub disk: Option<DiskUse>,
    /// Why its last scheduled backup failed. Empty if it did not.
    pub backup_error: String,
    /// Its own certificates by name.
    pub certificates: Vec<(String, Validity)>,
}

/// How full a file system is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskUse {
    /// Bytes in use.
    pub used: u64,
    /// Its size in bytes.
    pub capacity: u64,
}

/// When a certificate is valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    /// From when.
    pub start: Timestamp,
    /// Until when.
    pub end: Timestamp,
}

/// A certificate that the state does not show in the clear.
#[derive(Debug, Clone)]
pub struct CertificateObservation {
    /// Empty if it belongs to the cluster.
    pub namespace: String,
    /// The subject of its alert.
    pub subject: String,
    /// `None` if it cannot be read now, or has not been issued.
    pub validity: Option<Validity>,
}

/// The alerts to open and to resolve, at most [`MAX_TRANSITIONS`]. The cluster's own come first, so that a namespace
/// with many failing jobs cannot delay them.
#[must_use]
pub fn transitions(view: &State, seen: &Observations) -> Vec<AlertTransition> {
    let mut survey = Survey::new(view);
    machines::judge(&mut survey, view, seen);
    certificates::judge(&mut survey, view, seen);
    backups::judge(&mut survey, view, seen);
    volumes::judge(&mut survey, view, seen.now);
    jobs::judge(&mut survey, view, seen.now);
    image_updates::judge(&mut survey, view);
    promises::judge(&mut survey, view);
    sites::judge(&mut survey, seen);
    sources::judge(&mut survey, view, seen.now);
    stacks::judge(&mut survey, seen);
    let mut all = survey.finish();
    incidents::relate(view, seen.now, &mut all);
    // An effect can be recorded only after its cause.
    all.sort_by_key(|one| one.alert.as_ref().map(|alert| (!alert.namespace.is_empty(), has_cause(alert))));
    all.truncate(MAX_TRANSITIONS);
    all
}

fn manager_subject(name: &str) -> String {
    format!("manager {name}")
}
