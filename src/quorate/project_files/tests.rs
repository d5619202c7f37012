use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

use quorate_base::Timestamp;
use quorate_model::files::{FileListing, MAX_BYTES};

use super::pack::{Blobs, divide};
use super::*;

/// Long after the files were written.
const LATER: Timestamp = Timestamp::from_millis(1 << 46);

fn read(root: &Path) -> Tree {
    scan(root, &[], None, LATER).unwrap()
}

fn write(root: &Path, path: &str, content: impl AsRef<[u8]>, mode: u32) {
    fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
    fs::write(root.join(path), content).unwrap();
    fs::set_permissions(root.join(path), fs::Permissions::from_mode(mode)).unwrap();
}

/// The size of the blobs that `new` adds to `old`.
fn added_bytes(old: &Blobs, new: &Blobs) -> u64 {
    let listings = new
        .listings
        .iter()
        .filter(|listing| !old.listings.contains(listing))
        .map(|(blob, _)| blob.size_bytes);
    let packs =
        new.packs.iter().filter(|(digest, _)| !old.packs.contains_key(*digest)).map(|(_, (size, _))| *size);
    listings.chain(packs).sum()
}

#[test]
fn a_small_change_gives_few_new_bytes() {
    let root = tempfile::tempdir().unwrap();
    for number in 0..2000 {
        write(root.path(), &format!("{}/{number}", number % 20), format!("{number:1000}"), 0o644);
    }
    write(root.path(), "photo", vec![1; 1 << 20], 0o644);
    let before = divide(&read(root.path())).unwrap();
    write(root.path(), "7/7", "edited", 0o644);
    fs::rename(root.path().join("photo"), root.path().join("renamed")).unwrap();
    let after = divide(&read(root.path())).unwrap();
    let all = added_bytes(&Blobs::default(), &after);
    assert!(added_bytes(&before, &after) < all / 20, "{} of {all}", added_bytes(&before, &after));
    let listings = after.listings.iter().map(|(_, bytes)| FileListing::decode(bytes.clone()).unwrap());
    let packs: Vec<_> = listings.flat_map(|listing| listing.packs).collect();
    assert_eq!(quorate_model::files::check(&packs), Ok(()));
    assert_eq!(packs.iter().map(|pack| pack.entries.len()).sum::<usize>(), 2022);
}

#[test]
fn only_a_change_of_time_leaves_the_content_the_same() {
    let root = tempfile::tempdir().unwrap();
    let cache = tempfile::tempdir().unwrap();
    let tag = || scan(root.path(), &[], Some(cache.path()), LATER).unwrap().tag();
    let file = root.path().join("a");
    let set_time = || fs::File::open(&file).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    write(root.path(), "a", "1", 0o644);
    let first = tag();
    set_time();
    let mut last = tag();
    assert!(last != first && has_same_content(&last, &first));
    let changes: [&dyn Fn(); 4] = [
        &|| (write(root.path(), "a", "22", 0o644), set_time()).1,
        &|| write(root.path(), "a", "22", 0o755),
        &|| fs::create_dir(root.path().join("empty")).unwrap(),
        &|| symlink("/etc", root.path().join("link")).unwrap(),
    ];
    for change in changes {
        change();
        assert!(!has_same_content(&std::mem::replace(&mut last, tag()), &last));
    }
}

#[test]
fn confidential_files_are_in_no_blob() {
    let root = tempfile::tempdir().unwrap();
    write(root.path(), ".env", "A=hunter2", 0o644);
    write(root.path(), "password", "hunter2", 0o600);
    write(root.path(), "public", "hello", 0o644);
    let tree = read(root.path());
    assert_eq!(tree.sealed, ["A=hunter2", "hunter2"]);
    assert_eq!(divide(&tree).unwrap().packs.keys().collect::<Vec<_>>(), [&digest(b"hello")]);
    assert!(tree.entries.iter().all(|entry| !entry.sealed || entry.digest.is_empty()));

    write(root.path(), "index", vec![1; 300 << 10], 0o600);
    write(root.path(), "table", vec![2; 300 << 10], 0o600);
    let tree = read(root.path());
    assert_eq!(tree.sealed, ["A=hunter2"]);
    assert!(tree.warnings[0].starts_with("3 private files"), "{:?}", tree.warnings);
}

#[test]
fn a_directory_without_its_data_deletes_nothing() {
    let root = tempfile::tempdir().unwrap();
    assert!(read(&root.path().join("missing")).adds_only);
    assert!(!read(root.path()).adds_only);
    write(root.path(), ".gitkeep", "", 0o644);
    assert!(read(root.path()).adds_only);
}

#[test]
fn what_cannot_be_sent_is_named() {
    let root = tempfile::tempdir().unwrap();
    write(root.path(), "a", "1", 0o644);
    write(root.path(), "b", "1", 0o644);
    let tree = read(root.path());
    write(root.path(), "a", "2", 0o644);
    assert!(pack::assemble(&tree, &tree.entries).unwrap_err().contains("/a changed while it was read"));

    let large = root.path().join("large");
    fs::File::create(&large).unwrap().set_len(MAX_BYTES).unwrap();
    assert!(scan(root.path(), &[], None, LATER).unwrap_err().contains("has more than 1 GiB"));
    assert_eq!(scan(root.path(), &[large], None, LATER).unwrap().size(), 2);
}

#[test]
fn a_confidential_file_that_is_too_large_is_reported_and_keeps_no_other_out() {
    let root = tempfile::tempdir().unwrap();
    write(root.path(), "big.env", vec![b'a'; 600 << 10], 0o644);
    write(root.path(), "key", "secret", 0o600);
    let tree = read(root.path());
    assert_eq!(tree.sealed, ["secret"]);
    assert!(tree.warnings[0].contains("unencrypted"), "{:?}", tree.warnings);
}

const CIPHERTEXT: &str = "key: ENC[AES256_GCM,data:YQ==,iv:Yg==,tag:Yw==,type:str]\n";

#[test]
fn plaintext_travels_only_in_the_secret() {
    let root = tempfile::tempdir().unwrap();
    for name in ["a.env", "foreign", "large", "z"] {
        write(root.path(), name, CIPHERTEXT, 0o644);
    }
    write(root.path(), "private", "mine", 0o600);
    let mut tree = read(root.path());
    let rest = tree.decrypt(&|path| {
        Some(match path.file_name()?.to_str()? {
            "foreign" => Err("no key".to_owned()),
            "large" => Ok(vec![0; quorate_model::secret::MAX_VALUE_BYTES]),
            name => Ok(format!("plain {name}").into_bytes()),
        })
    });
    assert_eq!(rest.iter().map(|one| one.path.clone()).collect::<Vec<_>>(), ["foreign", "large"]);
    assert_eq!(tree.sealed, ["plain a.env", "mine", "plain z"]);
    let packed: u64 = divide(&tree).unwrap().packs.values().map(|(size, _)| size).sum();
    assert!(packed <= 2 * CIPHERTEXT.len() as u64);
    assert!(tree.entries.iter().filter(|entry| entry.sealed).all(|entry| entry.digest.is_empty()));
}

#[test]
fn only_ciphertext_that_an_earlier_release_has_delivered_is_kept() {
    let root = tempfile::tempdir().unwrap();
    write(root.path(), "key", CIPHERTEXT, 0o644);
    let tree = read(root.path());
    let kept = FileOrigin { keeps_ciphertext: true, ..FileOrigin::default() };
    let size = CIPHERTEXT.len() as u64;
    for (path, size_bytes, origin, expected) in [
        ("key", size, None, true),
        ("key", size + 4, None, true),
        ("key", 5, None, false),
        ("other", size, None, false),
        ("key", size, Some(FileOrigin::default()), false),
        ("other", 5, Some(kept), true),
    ] {
        let entries = [(path.into(), FileEntry { size_bytes, ..FileEntry::default() })].into();
        let deployed = Listing { entries, adds_only: false, origin };
        assert_eq!(tree.had_ciphertext_in(&deployed, &|_| Some(Ok(b"key: a".to_vec()))), expected);
    }
}
