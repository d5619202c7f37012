//! Reads the architecture and the version from a package's bytes.

use std::io::{self, Read};
use std::ops::Range;
use std::path::{Path, PathBuf};

use flate2::read::MultiGzDecoder;
use semver::Version;

/// The layout of a member's header in an `ar` archive.
const AR_HEADER: usize = 60;
const AR_NAME: Range<usize> = 0..16;
const AR_SIZE: Range<usize> = 48..58;
/// Where an ELF header has `e_machine`.
const ELF_MACHINE: Range<usize> = 18..20;
/// Enough for a control file or an ELF header.
const MAX_HEAD: u64 = 64 * 1024;

/// What a package says about itself. One that was repacked, for example with xz, may leave these unknown.
#[derive(Clone, Debug, Default)]
pub(crate) struct Contents {
    /// As Debian names it.
    pub(crate) architecture: Option<String>,
    pub(crate) version: Option<Version>,
    pub(crate) unpacked_bytes: u64,
}

/// One file of a tar archive.
struct Found {
    path: PathBuf,
    head: Vec<u8>,
    /// The size of all files in the archive.
    archive_bytes: u64,
}

/// Finds the file whose path ends with `wanted`.
fn scan(tar: &mut dyn Read, wanted: &str) -> io::Result<Found> {
    let mut archive = tar::Archive::new(tar);
    let mut found = None;
    let mut archive_bytes = 0_u64;
    for entry in archive.entries()? {
        let entry = entry?;
        archive_bytes = archive_bytes.saturating_add(entry.size());
        let path = entry.path()?.into_owned();
        if path.ends_with(wanted) {
            let mut head = Vec::new();
            entry.take(MAX_HEAD).read_to_end(&mut head)?;
            found = Some((path, head));
        }
    }
    // The compression's checksum follows the archive's end marker.
    io::copy(archive.into_inner(), &mut io::sink())?;
    let (path, head) = found.ok_or_else(|| io::Error::other(format!("it does not contain {wanted}")))?;
    Ok(Found { path, head, archive_bytes })
}

pub(super) fn of_tarball(file: &mut dyn Read) -> io::Result<Contents> {
    let executable = scan(&mut MultiGzDecoder::new(file), "bin/quorate")?;
    if !executable.head.starts_with(b"\x7fELF") {
        return Err(io::Error::other("bin/quorate is not a Linux executable"));
    }
    let architecture = match executable.head.get(ELF_MACHINE) {
        Some([62, 0]) => Some("amd64".to_owned()),
        Some([183, 0]) => Some("arm64".to_owned()),
        _ => None,
    };
    let version = version_of_directory(&executable.path);
    Ok(Contents { architecture, version, unpacked_bytes: executable.archive_bytes })
}

/// A tarball's files are in `quorate-VERSION-linux-ARCHITECTURE`.
fn version_of_directory(path: &Path) -> Option<Version> {
    let (version, _) = path.to_str()?.strip_prefix("quorate-")?.split_once("-linux-")?;
    version.parse().ok()
}

/// `members` is what follows the archive's magic number.
pub(super) fn of_deb(members: &mut dyn Read) -> io::Result<Contents> {
    let mut contents = Contents::default();
    loop {
        let (name, size) = member_header(members)?;
        let mut member = Read::take(&mut *members, size);
        let (part, compression) = name.split_once(".tar").unwrap_or_default();
        match (part, decompressed(&mut member, compression)?) {
            ("control", Some(mut tar)) => {
                contents = of_control(&String::from_utf8_lossy(&scan(&mut tar, "control")?.head))?;
            }
            ("data", Some(mut tar)) => contents.unpacked_bytes = scan(&mut tar, "bin/quorate")?.archive_bytes,
            _ => {}
        }
        io::copy(&mut member, &mut io::sink())?;
        if member.limit() > 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if part == "data" {
            return Ok(contents);
        }
        // Members start at even offsets.
        if size % 2 == 1 {
            members.read_exact(&mut [0])?;
        }
    }
}

fn member_header(members: &mut dyn Read) -> io::Result<(String, u64)> {
    let mut header = [0; AR_HEADER];
    members.read_exact(&mut header)?;
    let field =
        |range: Range<usize>| String::from_utf8_lossy(&header[range]).trim_end_matches([' ', '/']).to_owned();
    let size = field(AR_SIZE).parse().map_err(|_| io::Error::other("invalid archive header"))?;
    Ok((field(AR_NAME), size))
}

fn decompressed<'a>(member: &'a mut dyn Read, extension: &str) -> io::Result<Option<Box<dyn Read + 'a>>> {
    Ok(match extension {
        "" => Some(Box::new(member)),
        ".gz" => Some(Box::new(MultiGzDecoder::new(member))),
        ".zst" => Some(Box::new(zstd::Decoder::new(member)?)),
        _ => None,
    })
}

fn of_control(control: &str) -> io::Result<Contents> {
    let field = |name: &str| control.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
    let package = field("Package:").unwrap_or_default();
    if package != "quorate" {
        return Err(io::Error::other(format!("it is the package {package:?}")));
    }
    // Debian appends a revision, and marks a pre-release with a tilde.
    let release = field("Version:").unwrap_or_default();
    let upstream = release.rsplit_once('-').map_or(release, |(upstream, _)| upstream);
    Ok(Contents {
        architecture: field("Architecture:").map(str::to_owned),
        version: upstream.replacen('~', "-", 1).parse().ok(),
        unpacked_bytes: 0,
    })
}
