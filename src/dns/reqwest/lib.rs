//! Re-exports reqwest, with its feature `native-tls` mapped to rustls.
//!
//! dns-update needs either aws-lc or, through its feature `ring`, reqwest's `native-tls`, which links OpenSSL. Delete
//! this patch when it offers ring with rustls.

pub use upstream::*;
