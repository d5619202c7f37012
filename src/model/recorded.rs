//! Causes that exist only as text, because the state stores them that way or another release sends them.
//!
//! Everywhere else a cause is a value, and no code decides by the words of one of our messages. Each of these texts is written
//! and recognised here. Its wording is part of a format, and the tests hold it to that of the releases.

pub mod authors;
pub mod dependencies;
pub mod errors;
pub mod placement;
pub mod ports;
pub mod tasks;
