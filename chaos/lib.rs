//! End-to-end tests on real processes: the demo, fault drills, history checkers and benchmarks.
//!
//! Imports run one way. [`check`] is pure, and [`harness`] builds on it. [`drills`], [`bench`](mod@bench) and [`demo`] use
//! both, and never each other. The executable maps its command line to them.

pub mod bench;
pub mod check;
pub mod demo;
pub mod drills;
pub mod harness;
