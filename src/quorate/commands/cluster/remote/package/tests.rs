//! Packages made in memory, under names that say nothing about them.

use flate2::Compression;
use flate2::write::GzEncoder;

use super::*;

fn archive(path: &str, bytes: &[u8]) -> Vec<u8> {
    let mut tar = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    let mut header = tar::Header::new_gnu();
    header.set_size(bytes.len() as u64);
    tar.append_data(&mut header, path, bytes).unwrap();
    tar.into_inner().unwrap().finish().unwrap()
}

fn tarball(elf_machine: u8) -> Vec<u8> {
    let executable = [b"\x7fELF".as_slice(), &[0; 14], &[elf_machine, 0]].concat();
    archive("quorate-0.4.0-rc.1-linux-any/bin/quorate", &executable)
}

fn deb(package: &str, architecture: &str) -> Vec<u8> {
    let control = format!("Package: {package}\nVersion: 0.4.0~rc.1-2\nArchitecture: {architecture}\n");
    let mut deb = b"!<arch>\n".to_vec();
    for (name, bytes) in [
        ("debian-binary", b"2.0\n".to_vec()),
        ("_odd", vec![0]),
        ("control.tar.gz", archive("./control", control.as_bytes())),
        ("data.tar.gz/", archive("./usr/bin/quorate", &[0; 20])),
    ] {
        deb.resize(deb.len().next_multiple_of(2), b'\n');
        deb.extend(format!("{name:<48}{:<10}`\n", bytes.len()).bytes());
        deb.extend(bytes);
    }
    deb
}

fn open(bytes: &[u8]) -> Result<Package, Failure> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, bytes).unwrap();
    Package::open(file.path())
}

#[test]
fn the_contents_decide_the_kind_the_architecture_and_the_version() {
    for (bytes, kind, architecture) in [
        (deb("quorate", "arm64"), Kind::Deb, "arm64"),
        (tarball(62), Kind::Tarball, "amd64"),
        (tarball(183), Kind::Tarball, "arm64"),
    ] {
        let package = open(&bytes).unwrap();
        assert_eq!(package.kind, kind);
        assert_eq!(package.contents.architecture.unwrap(), architecture);
        assert_eq!(package.contents.version.unwrap().to_string(), "0.4.0-rc.1");
        assert_eq!(package.contents.unpacked_bytes, 20);
    }
}

#[test]
fn a_truncated_or_corrupt_package_is_refused() {
    for mut bytes in [deb("quorate", "amd64"), tarball(62)] {
        for end in 0..bytes.len() {
            assert_eq!(open(&bytes[..end]).unwrap_err().exit, exit::INVALID, "cut at {end}");
        }
        let checksum = bytes.len() - 8;
        bytes[checksum] ^= 1;
        assert!(open(&bytes).unwrap_err().message().contains("damaged"));
    }
}

#[test]
fn another_kind_of_file_is_refused() {
    for (bytes, cause) in [
        (b"<html>Not found</html>".to_vec(), "not a Debian package"),
        (deb("nginx", "amd64"), "nginx"),
        (archive("src/main.rs", b""), "does not contain bin/quorate"),
        (archive("mac/bin/quorate", b"\xcf\xfa\xed\xfe"), "not a Linux executable"),
    ] {
        assert!(open(&bytes).unwrap_err().message().contains(cause), "{cause}");
    }
    assert_eq!(Package::open(Path::new("/")).unwrap_err().exit, exit::INVALID);
}

#[test]
fn each_machine_gets_the_one_package_that_suits_it() {
    let files = [tarball(62), tarball(183), deb("quorate", "amd64"), tarball(62)];
    let packages = files.map(|bytes| open(&bytes).unwrap());
    let both = [Kind::Deb, Kind::Tarball];
    let chosen = |architecture: &str, kinds: &[Kind]| choose(&packages[..3], "m1", architecture, kinds);
    assert_eq!(chosen("amd64", &both).unwrap().name, packages[2].name);
    assert_eq!(chosen("x86_64", &[Kind::Tarball]).unwrap().name, packages[0].name);
    assert_eq!(chosen("aarch64", &both).unwrap().name, packages[1].name);
    assert_eq!(chosen("arm64", &[Kind::Deb]).unwrap_err().message(), "m1 needs a deb for arm64");
    assert!(choose(&packages, "m1", "amd64", &[Kind::Tarball]).unwrap_err().message().starts_with("both"));
}
