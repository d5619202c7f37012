//! Records the compiler version for `quorate_build_info`.

use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let version = Command::new(rustc).arg("--version").output();
    let version =
        version.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
    // `rustc 1.95.0 (…)`
    println!("cargo::rustc-env=QUORATE_RUSTC={}", version.split_whitespace().nth(1).unwrap_or("unknown"));
}
