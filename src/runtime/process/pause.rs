//! Pauses and resumes a task's process group with SIGSTOP and SIGCONT.

use nix::sys::signal::Signal;

use super::{ProcessRuntime, observe, signal_group};
use crate::fault::Fault;
use crate::observed::Observed;
use crate::shim::State;
use crate::shim::reaper::{KILL_ATTEMPTS, KILL_INTERVAL};
use crate::unit::Unit;

impl ProcessRuntime {
    pub(super) fn is_paused(&self, unit: &Unit) -> bool {
        matches!(self.dirs.of(unit).state(), Ok(Some(State::Running(process))) if process.is_stopped())
    }

    pub(super) async fn change_pause(&self, unit: &Unit, paused: bool) -> Result<Observed, Fault> {
        let dir = self.dirs.of(unit);
        let Some(State::Running(process)) = dir.state()? else { return observe(&dir) };
        let signal = if paused { Signal::SIGSTOP } else { Signal::SIGCONT };
        signal_group(&process, signal)?;
        for _ in 0..KILL_ATTEMPTS {
            if process.is_stopped() == paused || !process.is_alive() {
                return observe(&dir);
            }
            self.clock.sleep(KILL_INTERVAL).await;
        }
        // A shell that waits for a child between vfork and exec cannot stop. The next attempt finds it past that point.
        signal_group(&process, Signal::SIGCONT)?;
        Err(Fault::transient(format!("process {} has not reacted to {signal}", process.pid)))
    }
}
