//! Applies all mutants, in place, to a scratch copy of the workspace. Run by `sim.sh`.

use std::path::PathBuf;

use quorate_raft_tests::mutants;

fn main() -> Result<(), String> {
    let root = PathBuf::from(std::env::args_os().nth(1).ok_or("usage: quorate-mutate SCRATCH_COPY")?);
    if root.join(".git").exists() {
        return Err(format!("{} is a checkout; pass a scratch copy", root.display()));
    }
    for (path, source) in mutants::patch(&root, &mutants::load()?)? {
        std::fs::write(&path, source).map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    }
    Ok(())
}
