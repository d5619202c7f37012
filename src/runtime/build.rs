//! Compiles the gate, a static executable that the Docker runtime embeds and mounts into containers.

use std::{env, error::Error, fs, path::PathBuf};

const SOURCE: &str = "docker/gate/gate.c";
/// The gate has no C library, so nothing may call into one.
const FLAGS: [&str; 8] = [
    "-Os",
    "-s",
    "-static",
    "-nostdlib",
    "-ffreestanding",
    "-fno-stack-protector",
    "-fno-asynchronous-unwind-tables",
    "-U_FORTIFY_SOURCE",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed={SOURCE}");
    let output = PathBuf::from(env::var("OUT_DIR")?).join("gate");
    let is_supported = env::var("CARGO_CFG_TARGET_OS")? == "linux"
        && matches!(env::var("CARGO_CFG_TARGET_ARCH")?.as_str(), "x86_64" | "aarch64");
    if !is_supported {
        // An agent with an empty gate does not use it.
        return Ok(fs::write(output, [])?);
    }
    let mut compiler = cc::Build::new().inherit_rustflags(false).try_get_compiler()?.to_command();
    let status = compiler.args(FLAGS).arg(SOURCE).arg("-o").arg(output).status()?;
    if !status.success() {
        return Err(format!("cannot compile {SOURCE}: the C compiler ended with {status}").into());
    }
    Ok(())
}
