//! Applies all mutants, in place, to a scratch copy of the workspace. Run by `sim.sh` and `src/testkit/mutants.sh`.

use std::path::PathBuf;

use quorate_raft_tests::mutants;

fn main() -> Result<(), String> {
    let root = PathBuf::from(
        std::env::args_os().nth(1).ok_or("usage: quorate-mutate SCRATCH_COPY [MUTANT_DIRECTORY]")?,
    );
    if root.join(".git").exists() {
        return Err(format!("{} is a checkout; pass a scratch copy", root.display()));
    }
    let chosen = match std::env::args_os().nth(2) {
        Some(directory) => mutants::load_from(&PathBuf::from(directory))?,
        None => mutants::load()?,
    };
    for (path, source) in mutants::patch(&root, &chosen)? {
        std::fs::write(&path, source).map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    }
    Ok(())
}
