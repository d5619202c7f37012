//! Generates the etcd client for the benchmarks. Its definition is not part of Quorate's API, so it is not in `proto`.

use std::env;
use std::error::Error;

fn main() -> Result<(), Box<dyn Error>> {
    let directory = env::var("CARGO_MANIFEST_DIR")? + "/harness/clients";
    println!("cargo:rerun-if-changed={directory}/etcd.proto");
    let set = protox::compile(["etcd.proto"], [&directory])?;
    tonic_prost_build::configure().build_server(false).build_transport(false).compile_fds(set)?;
    Ok(())
}
