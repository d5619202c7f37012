//! The packages that `--package` names, and the choice of one for a machine.

mod contents;

use std::fs::File;
use std::io::{self, BufReader, Read as _};
use std::path::{Path, PathBuf};

use self::contents::Contents;
use crate::cli::exit;
use crate::cli::failure::Failure;

pub(super) const HINT: &str = "add --package with the .deb or .tar.gz that make dist builds";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Deb,
    Tarball,
}

impl Kind {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Deb => "deb",
            Self::Tarball => "tarball",
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Package {
    path: PathBuf,
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) bytes: u64,
    pub(super) contents: Contents,
}

impl Package {
    /// Recognizes a package by its contents, and reads all of it to find damage.
    fn open(path: &Path) -> Result<Self, Failure> {
        let name = path.display().to_string();
        let invalid = |why: String| Failure::new(exit::INVALID, format!("{name} {why}")).hint(HINT);
        let file = File::open(path).map_err(unreadable(path))?;
        let bytes = file.metadata().map_err(unreadable(path))?.len();
        let mut head = Vec::new();
        (&file).take(8).read_to_end(&mut head).map_err(unreadable(path))?;
        let mut rest = BufReader::new(file);
        let (kind, contents) = match head.as_slice() {
            b"!<arch>\n" => (Kind::Deb, contents::of_deb(&mut rest)),
            [0x1f, 0x8b, ..] => (Kind::Tarball, contents::of_tarball(&mut head.as_slice().chain(rest))),
            _ => return Err(invalid("is not a Debian package or a tarball".to_owned())),
        };
        let contents =
            contents.map_err(|why| invalid(format!("is damaged, or not Quorate for Linux: {why}")))?;
        Ok(Self { path: path.to_owned(), name, kind, bytes, contents })
    }

    pub(super) fn open_all(paths: &[PathBuf]) -> Result<Vec<Self>, Failure> {
        paths.iter().map(|path| Self::open(path)).collect()
    }

    pub(super) fn file(&self) -> Result<File, Failure> {
        File::open(&self.path).map_err(unreadable(&self.path))
    }

    fn description(&self) -> String {
        let architecture = self.contents.architecture.as_deref().unwrap_or("an unknown architecture");
        format!("{} is a {} for {architecture}", self.name, self.kind.as_str())
    }
}

fn unreadable(path: &Path) -> impl Fn(io::Error) -> Failure {
    move |error| Failure::new(exit::INVALID, format!("cannot read {}: {error}", path.display())).hint(HINT)
}

/// Debian's name for an architecture that `uname -m` or dpkg has named.
fn debian_name(architecture: &str) -> &str {
    match architecture {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// The one package for `host`, which can install `kinds` and prefers the first of them.
pub(super) fn choose<'a>(
    packages: &'a [Package],
    host: &str,
    architecture: &str,
    kinds: &[Kind],
) -> Result<&'a Package, Failure> {
    let architecture = debian_name(architecture);
    // The machine itself checks a package whose architecture is unknown here.
    let may_run =
        |package: &Package| package.contents.architecture.as_ref().is_none_or(|own| own == architecture);
    for kind in kinds {
        let mut suitable = packages.iter().filter(|package| package.kind == *kind && may_run(package));
        let Some(first) = suitable.next() else { continue };
        let Some(second) = suitable.find(|other| other.path != first.path) else { return Ok(first) };
        return Err(Failure::new(
            exit::INVALID,
            format!("both {} and {} suit {host}", first.name, second.name),
        )
        .hint("give --package the files of one version only"));
    }
    let kinds: Vec<&str> = kinds.iter().map(|kind| kind.as_str()).collect();
    let message = format!("{host} needs a {} for {architecture}", kinds.join(" or a "));
    let failure = Failure::new(exit::INVALID, message)
        .hint(format!("add that file to --package; make dist ARCH={architecture} builds it"));
    Err(packages.iter().map(Package::description).fold(failure, Failure::detail))
}

#[cfg(test)]
mod tests;
