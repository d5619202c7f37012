//! Consensus in a simulated world: the real raft crate over a simulated network, disk and clock, all from one seed.
//!
//! Needs flags for the whole build, so it is started by `raft-tests/sim.sh`, which sets them.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a harness: what is wrong ends it"
)]

#[cfg(all(quorate_sim, not(tokio_unstable)))]
compile_error!(
    "the simulation repeats from its seed only with --cfg tokio_unstable: start it by raft-tests/sim.sh"
);

#[cfg(quorate_sim)]
mod calls;
#[cfg(quorate_sim)]
mod churn;
#[cfg(quorate_sim)]
mod client;
#[cfg(quorate_sim)]
mod clock;
#[cfg(quorate_sim)]
mod clone;
#[cfg(quorate_sim)]
mod comeback;
#[cfg(quorate_sim)]
mod correction;
#[cfg(quorate_sim)]
mod firewall;
#[cfg(quorate_sim)]
mod host;
#[cfg(quorate_sim)]
mod lasting;
#[cfg(quorate_sim)]
mod links;
#[cfg(quorate_sim)]
mod nemesis;
#[cfg(quorate_sim)]
mod net;
#[cfg(quorate_sim)]
mod planner;
#[cfg(quorate_sim)]
mod rollback;
#[cfg(quorate_sim)]
mod run;
#[cfg(quorate_sim)]
mod seeds;
#[cfg(quorate_sim)]
mod slow;
#[cfg(quorate_sim)]
mod watcher;
#[cfg(quorate_sim)]
mod world;

/// As in the product; it is also the faster one.
#[cfg(quorate_sim)]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

#[cfg(quorate_sim)]
fn main() -> std::process::ExitCode {
    seeds::main()
}

#[cfg(not(quorate_sim))]
fn main() -> std::process::ExitCode {
    eprintln!("error: this build has no simulation in it; start it by raft-tests/sim.sh");
    std::process::ExitCode::from(2)
}
