//! Generates the storage format's messages.

use std::{env, error::Error, fs, path::PathBuf};

fn main() -> Result<(), Box<dyn Error>> {
    let root = PathBuf::from(env::var("CARGO_MANIFEST_DIR")?).join("../../proto");
    println!("cargo:rerun-if-changed={}", root.join("quorate").display());
    let entries = fs::read_dir(root.join("quorate/store/v1"))?;
    let mut files = entries.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>()?;
    files.retain(|file| file.extension().is_some_and(|extension| extension == "proto"));
    files.sort();
    tonic_prost_build::configure()
        .btree_map(".")
        .bytes(".")
        .extern_path(".quorate.common.v1", "::quorate_proto::common")
        .extern_path(".quorate.state.v1", "::quorate_proto::state")
        .extern_path(".quorate.api.v1", "::quorate_proto::api")
        .compile_fds(protox::compile(&files, [&root])?)?;
    Ok(())
}
