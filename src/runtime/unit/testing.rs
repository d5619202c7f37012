//! Sample values for unit tests.

#![allow(clippy::unwrap_used, reason = "the names are constants")]

use quorate_model::{Epoch, JobVersion, Name, Slot, TaskId};

use super::{Owner, Unit};

/// The main container of a task of the job `web`.
#[must_use]
pub fn unit(task: u64) -> Unit {
    let name = |text: &str| Name::parse("name", text).unwrap();
    Unit {
        owner: Owner { cluster: "01ARYZ6S41TSV4RRFFQ69G5FAV".into(), node: name("n1") },
        epoch: Epoch(1),
        task: TaskId(task),
        container: name("main"),
        namespace: name("default"),
        job: name("web"),
        version: JobVersion(1),
        slot: Slot(0),
    }
}
