use std::os::unix::fs::PermissionsExt as _;

use super::*;

type Writer = fn(&Path, &[u8]) -> io::Result<()>;
const WRITERS: [Writer; 2] = [replace, replace_private];

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn replaces_and_leaves_nothing_else_behind() {
    for write in WRITERS {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ledger");
        write(&path, b"one").unwrap();
        write(&path, b"two").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"two");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}

#[test]
fn a_failed_rename_keeps_what_was_there() {
    for write in WRITERS {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("ledger");
        fs::create_dir(&target).unwrap();
        fs::write(target.join("old"), b"old").unwrap();
        write(&target, b"new").unwrap_err();
        assert_eq!(fs::read(target.join("old")).unwrap(), b"old");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}

#[test]
fn a_failed_write_keeps_the_old_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("key");
    fs::write(&path, b"old").unwrap();
    let half = |file: &mut File| {
        file.write_all(b"ne")?;
        Err(io::ErrorKind::StorageFull.into())
    };
    let error = replace_private_via(&path, &path.with_extension("new"), half).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    assert_eq!(fs::read(&path).unwrap(), b"old");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
}

#[test]
fn a_private_file_inherits_no_mode_from_the_old_file_or_a_leftover() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("key");
    let leftover = path.with_extension("new");
    for file in [&path, &leftover] {
        fs::write(file, b"old").unwrap();
        fs::set_permissions(file, fs::Permissions::from_mode(0o644)).unwrap();
    }
    replace_private(&path, b"one").unwrap();
    assert_eq!(mode(&path), 0o600);
    replace_private_via(&path, &leftover, |file| file.write_all(b"two")).unwrap();
    assert_eq!(mode(&path), 0o600);
    assert_eq!(fs::read(&path).unwrap(), b"two");
}

#[test]
fn the_parent_of_a_bare_name_is_the_current_directory() {
    sync_parent(Path::new("ledger")).unwrap();
}

#[test]
fn an_error_reads_like_a_sentence() {
    assert_eq!(error_text(&io::Error::from_raw_os_error(2)), "No such file or directory");
}
