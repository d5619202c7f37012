//! Security modes.

use quorate_pki::{Mode, Security};

/// The transport of a mode that needs no credentials.
pub fn plaintext(mode: Mode) -> Option<Security> {
    match mode {
        Mode::PlaintextLoopback => Some(Security::PlaintextLoopback),
        Mode::PlaintextAnywhere => Some(Security::PlaintextAnywhere),
        Mode::Mtls | Mode::MtlsPermissive => None,
    }
}
