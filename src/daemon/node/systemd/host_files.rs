//! The settings outside a node's unit that it depends on. The Debian package has the same under other names.

use std::fs;
use std::path::{Path, PathBuf};

use crate::error::Error;
use crate::files;

const SLICE: &str = include_str!("../../../../config/systemd/system.slice.d/10-quorate.conf");
const NEEDRESTART: &str = include_str!("../../../../config/package/needrestart.conf");
const NEEDRESTART_DIR: &str = "/etc/needrestart/conf.d";

/// The paths and contents. They are named after the unit, so that each node of a machine removes only its own.
fn of_unit(unit: &Path) -> Vec<(PathBuf, &'static str)> {
    let name = format!("{}-unit.conf", unit.file_stem().unwrap_or_default().display());
    let dir = unit.parent().unwrap_or(unit);
    let mut all = vec![(dir.join("system.slice.d").join(format!("10-{name}")), SLICE)];
    // needrestart knows only system services.
    if dir.ends_with("systemd/system") {
        all.push((Path::new(NEEDRESTART_DIR).join(name), NEEDRESTART));
    }
    all
}

/// Writes the files that do not exist.
pub(super) fn install(unit: &Path) -> Result<(), Error> {
    for (path, text) in of_unit(unit).into_iter().filter(|(path, _)| !path.exists()) {
        super::write(&path, text)?;
    }
    Ok(())
}

pub(super) fn remove(unit: &Path) -> Result<(), Error> {
    for (path, _) in of_unit(unit) {
        files::remove(&path)?;
    }
    let _not_empty = fs::remove_dir(unit.with_file_name("system.slice.d"));
    Ok(())
}
