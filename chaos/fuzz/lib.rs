//! Properties that several fuzz targets check. See `docs/internals/testing.md`.

mod memory;

use std::path::Path;
use std::sync::{Arc, LazyLock};

pub use memory::{allocated, within_memory};
use quorate_base::time::Timestamp;
use quorate_jobfile::document::Problem;
use quorate_model::{ClusterVersion, JobSpec, Revision};
use quorate_state::{Actor, Command, Envelope};
use quorate_wire::Reason;
use quorate_wire::api::accept_spec;
use quorate_wire::store::{decode_batch, encode_batch};
use tempfile::TempDir;

/// A directory for the files of this process. `run.sh` removes it.
pub fn scratch() -> &'static Path {
    static DIRECTORY: LazyLock<TempDir> = LazyLock::new(|| tempfile::tempdir().unwrap());
    DIRECTORY.path()
}

/// There is at least one problem, and each has a message and a position inside `text`.
pub fn check_errors(problems: &[Problem], text: &[u8]) {
    assert!(!problems.is_empty(), "the input is refused without a reason");
    let lines = text.iter().filter(|byte| b"\r\n".contains(byte)).count() + 1;
    for problem in problems {
        let rendered = problem.to_string();
        assert!(!problem.message.is_empty(), "no message: {rendered}");
        assert!(problem.line <= lines, "beyond the last line: {rendered}");
    }
}

/// A valid job passes through the API and the log unchanged.
pub fn check_job(spec: &JobSpec) {
    match accept_spec(Some(spec.into())) {
        Ok(accepted) => assert_eq!(&accepted, spec, "the API changes the job"),
        // Only managers check the encoded size.
        Err(error) if error.reason == Reason::SpecTooLarge => return,
        Err(error) => panic!("the API refuses a valid job: {error:?}"),
    }
    let written = [Envelope {
        proposed_at: Timestamp::EPOCH,
        fence: None,
        actor: Actor::User("fuzz".into()),
        request: None,
        trace: None,
        audit: None,
        command: Command::ApplyJob { spec: Arc::new(spec.clone()), expect: None },
    }];
    let entry = encode_batch(&written, ClusterVersion::NEWEST);
    let read = decode_batch(&entry, Revision(1)).expect("a manager would halt on this log entry");
    assert_eq!(read, written, "the log changes the job");
}
