//! The package that `--package` names.

use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::path::Path;

use crate::cli::exit;
use crate::cli::failure::Failure;

pub(super) const HINT: &str = "add --package with the .deb or .tar.gz that make dist builds";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Deb,
    Tarball,
}

#[derive(Debug)]
pub(super) struct Package {
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) bytes: u64,
    pub(super) file: File,
}

impl Package {
    /// Recognizes a package by its contents. The machine that installs it checks the rest.
    pub(super) fn open(path: &Path) -> Result<Self, Failure> {
        let name = path.display().to_string();
        let unreadable =
            |error: io::Error| Failure::new(exit::INVALID, format!("cannot read {name}: {error}")).hint(HINT);
        let mut file = File::open(path).map_err(unreadable)?;
        let mut head = Vec::new();
        (&file).take(8).read_to_end(&mut head).map_err(unreadable)?;
        file.rewind().map_err(unreadable)?;
        let bytes = file.metadata().map_err(unreadable)?.len();
        let kind = match head[..] {
            [b'!', b'<', b'a', b'r', b'c', b'h', b'>', b'\n'] => Kind::Deb,
            [0x1f, 0x8b, ..] => Kind::Tarball,
            _ => {
                return Err(Failure::new(
                    exit::INVALID,
                    format!("{name} is not a Debian package or a tarball"),
                )
                .hint(HINT));
            }
        };
        Ok(Self { name, kind, bytes, file })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_contents_decide_the_kind() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("download");
        let open = |bytes: &[u8]| {
            std::fs::write(&path, bytes).unwrap();
            Package::open(&path).map(|package| package.kind).map_err(|failure| failure.exit)
        };
        assert_eq!(open(b"!<arch>\ndebian-binary"), Ok(Kind::Deb));
        assert_eq!(open(&[0x1f, 0x8b, 8]), Ok(Kind::Tarball));
        assert_eq!(open(b"<html>Not found</html>"), Err(5));
        assert_eq!(open(b""), Err(5));
        assert_eq!(Package::open(dir.path()).unwrap_err().exit, 5);
    }
}
