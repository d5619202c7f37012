//! Generates the table of public methods.

use std::{collections::BTreeMap, env, error::Error, fs, path::PathBuf};

use prost_types::FileDescriptorSet;

const API: &str = "quorate.api.v1";

fn main() -> Result<(), Box<dyn Error>> {
    let root = PathBuf::from(env::var("CARGO_MANIFEST_DIR")?).join("../../proto");
    let directory = root.join(API.replace('.', "/"));
    println!("cargo:rerun-if-changed={}", directory.display());
    let entries = fs::read_dir(directory)?;
    let mut files = entries.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>()?;
    files.retain(|file| file.extension().is_some_and(|extension| extension == "proto"));
    let table = methods(&protox::compile(&files, [&root])?)?;
    fs::write(PathBuf::from(env::var("OUT_DIR")?).join("methods.rs"), table)?;
    Ok(())
}

/// The public methods, sorted by path. The proto lint ensures that requests and responses are in the service's package.
fn methods(set: &FileDescriptorSet) -> Result<String, Box<dyn Error>> {
    let mut rows = BTreeMap::new();
    for file in set.file.iter().filter(|f| f.package() == API) {
        let package = file.package();
        let module = package.trim_start_matches("quorate.").trim_end_matches(".v1");
        let message = |full: &str| -> Result<String, Box<dyn Error>> {
            let own = full.strip_prefix(&format!(".{package}."));
            Ok(format!("quorate_wire::{module}::{}", own.ok_or("a message of another package")?))
        };
        for (service, method) in file.service.iter().flat_map(|s| s.method.iter().map(move |m| (s, m))) {
            let path = format!("/{package}.{}/{}", service.name(), method.name());
            let request = message(method.input_type())?;
            let response = message(method.output_type())?;
            let streams = format!("({}, {})", method.client_streaming(), method.server_streaming());
            let row = format!("Method::new::<{request}, {response}>({path:?}, {streams}),");
            rows.insert(path, row);
        }
    }
    Ok(format!("&[{}]", rows.into_values().collect::<Vec<_>>().join("\n")))
}
