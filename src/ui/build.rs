//! Lists the files below `assets/` for embedding.

use std::{env, error::Error, fs, path::PathBuf};

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=assets");
    let root = PathBuf::from(env::var("CARGO_MANIFEST_DIR")?).join("assets");
    let mut directories = vec![root.clone()];
    let mut rows = Vec::new();
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            let content_type = match path.extension().and_then(|extension| extension.to_str()) {
                Some("html") => "text/html; charset=utf-8",
                Some("css") => "text/css; charset=utf-8",
                Some("js" | "mjs") => "text/javascript; charset=utf-8",
                Some("txt") => "text/plain; charset=utf-8",
                Some("svg") => "image/svg+xml",
                _ => {
                    directories.extend(path.is_dir().then_some(path));
                    continue;
                }
            };
            let name = path.strip_prefix(&root)?;
            let file = format!("concat!(env!(\"CARGO_MANIFEST_DIR\"), \"/assets/\", {name:?})");
            rows.push(format!("({name:?}, {content_type:?}, include_str!({file})),\n"));
        }
    }
    rows.sort();
    Ok(fs::write(PathBuf::from(env::var("OUT_DIR")?).join("files.rs"), format!("&[{}]", rows.concat()))?)
}
