//! Drills: inject faults into a real cluster under load, then check the recorded history.

pub mod agent_faults;
pub mod balance;
pub mod bed;
pub mod compose;
pub mod control;
pub mod deploy;
pub mod engine;
pub mod faults;
pub mod foreign;
pub mod kill_agents;
pub mod kill_leader;
mod manual;
pub mod mixed;
pub mod overload;
pub mod recover;
pub mod secure;
pub mod watch;
