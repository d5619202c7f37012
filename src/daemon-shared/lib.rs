//! What the daemons share with the client-only build, which links none of a node's crates.
//!
//! Nothing here may be specific to Linux.

pub mod addresses;
mod options;
mod security;
mod shell;
pub mod user_files;

pub use options::NodeOptions;
pub use security::plaintext;
pub use shell::quoted;
