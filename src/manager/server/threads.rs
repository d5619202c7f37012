//! The runtimes of a manager besides the caller's, which serves the agents and runs the leader's duties.
//!
//! A Tokio runtime runs its tasks in turn, so each waits for all that are ready. The kernel shares the CPU between runtimes
//! however long their queues are.

use std::io;

use quorate_base::Lane;
use quorate_telemetry::process::Process;
use tokio::runtime::Handle;

/// A second consensus thread makes writes about 10% more expensive, because entries hop between threads. One is
/// enough for timely heartbeats: entries are applied on another thread.
const CONSENSUS_THREADS: usize = 1;

pub(crate) struct Threads {
    /// Raft and the peer port, which must never queue behind clients and agents.
    pub(crate) consensus: Lane,
    /// Users' calls and watches. A flood of them must not delay heartbeats and repairs.
    pub(crate) api: Lane,
}

impl Threads {
    pub(crate) fn start() -> io::Result<Self> {
        let workers = Handle::current().metrics().num_workers();
        Ok(Self {
            consensus: Lane::start("consensus", CONSENSUS_THREADS)?,
            api: Lane::start_ordinary("api", workers)?,
        })
    }

    /// The source of the process's metrics, including those of all three runtimes.
    pub(crate) fn process(&self) -> Process {
        Process::new(vec![
            ("main", Handle::current().metrics()),
            ("consensus", self.consensus.handle().metrics()),
            ("api", self.api.handle().metrics()),
        ])
    }
}
