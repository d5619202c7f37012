//! Damaged and unsafe archives.

use std::fs;
use std::io::{self, Read};

use quorate_archive::{ErrorKind, Root, restore, unpack};
use tar::{EntryType, Header};

use crate::support::*;

fn sample() -> Vec<u8> {
    archive(&[
        symlink("l", "../outside"),
        directory("d", 0o755),
        pax(&["mtime=-1.5", "path=d/f", "size=4"]),
        file("f", "data"),
        entry(EntryType::GNULongName, "long", 0o644, "d./outside/f"),
        hard_link("h", "d/f"),
        sparse_file("d/s", "2\n10\n2\n50\n2\n", "data"),
    ])
}

#[test]
fn bad_archives_are_refused() {
    let outside = Tree::new("echo old >f");
    let before = outside.describe("");
    let absolute = outside.path("f").display().to_string();
    let link = || symlink("l", outside.path("").to_str().unwrap());
    let old_sparse = Tree::new("truncate -s 1M f").run("tar --format=pax --sparse-version=0.1 -Scf - f");
    for (bytes, text) in [
        (Vec::new(), "empty"),
        (vec![b'x'; 2000], "not a tar"),
        (archive(&[]), "no entries"),
        (archive(&[file(&absolute, "")]), "absolute"),
        (archive(&[file("a/../f", "")]), "contains \"..\""),
        (archive(&[file(".", "")]), "not a directory"),
        (archive(&[link(), file("l/f", "")]), "symlink"),
        (archive(&[link(), hard_link("h", "l/f")]), "symlink"),
        (archive(&[hard_link("h", &absolute)]), "absolute"),
        (archive(&[hard_link("h", "f")]), "missing"),
        (archive(&[pax(&["path=a\0b"]), file("f", "")]), "invalid name"),
        (archive(&[pax(&["uid=4294967296"]), file("f", "")]), "invalid uid"),
        (archive(&[pax(&[&"=".repeat(1 << 20)]), file("f", "")]), "larger than"),
        (archive(&[file("f", ""), pax(&["path=g"])]), "has no entry"),
        (archive(&[sparse_file("f", "2\n10\n2\n11\n2\n", "data")]), "sparse"),
        (archive(&[sparse_file("f", "1\n10\n2\n", "data")]), "sparse"),
        (old_sparse, "unsupported sparse"),
        (archive(&[file("f", ""), vec![0; 512], file("g", "")]), "follows the end"),
        ([sample(), vec![0; 9000], vec![1]].concat(), "follows the end"),
    ] {
        assert_fails(Tree::in_memory("").restore(&bytes), ErrorKind::InvalidArchive, text);
        assert_fails(Tree::in_memory("").unpack("", &bytes), ErrorKind::InvalidArchive, text);
    }
    assert_eq!(outside.describe(""), before);
}

#[test]
fn an_archive_cut_anywhere_is_refused() {
    let tree = Tree::in_memory("");
    let bytes = sample();
    for length in 0..bytes.len() {
        assert_fails(tree.unpack("", &bytes[..length]), ErrorKind::InvalidArchive, "");
    }
    tree.unpack("", &bytes).unwrap();
    assert_eq!(tree.query("find . -name '*.tmp'"), "");
}

#[test]
fn an_input_that_fails_after_the_end_marker_is_a_stream_error() {
    struct Failing;
    impl Read for Failing {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::Error::new(io::ErrorKind::UnexpectedEof, "connection lost"))
        }
    }
    let error = restore(&Tree::new("").root(), &mut sample().as_slice().chain(Failing)).unwrap_err();
    assert_eq!((error.kind, error.message.as_str()), (ErrorKind::Stream, "connection lost"));
}

#[test]
fn mutated_archives_neither_panic_nor_write_outside() {
    const VALUES: &[u8] = b"\0\n ./-=01256799SLKxgdl\x80\xff";
    const ROUNDS: usize = 3000;
    let mut state = 1_u64;
    let mut below = |limit: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as usize % limit
    };
    let tree = Tree::in_memory("mkdir outside; echo old >outside/f");
    let before = tree.describe("outside");
    let old_sparse =
        Tree::new("truncate -s 1M s; echo x >>s").run("tar --format=gnu --mtime=@1 -b1 -Scf - s");
    let original = [&old_sparse[..old_sparse.len() - 1024], &sample()].concat();
    let positions: Vec<_> = (0..original.len()).filter(|&index| original[index] != 0).collect();
    let mut accepted = 0;
    for round in 0..ROUNDS {
        let mut bytes = original.clone();
        for _ in 0..=below(3) {
            bytes[positions[below(positions.len())]] = VALUES[below(VALUES.len())];
        }
        // With a wrong checksum, a header would never be parsed.
        for block in bytes.chunks_mut(512).filter(|block| block[257..].starts_with(b"ustar")) {
            let mut header = Header::from_byte_slice(block).clone();
            header.set_cksum();
            block.copy_from_slice(header.as_bytes());
        }
        let path = tree.path(&round.to_string());
        fs::create_dir(&path).unwrap();
        let root = Root::open(&path).unwrap();
        let input = &mut bytes.as_slice();
        let result =
            if round % 2 == 0 { restore(&root, input) } else { unpack(&root, "".as_ref(), None, input) };
        accepted += usize::from(result.is_ok());
        if fs::remove_dir_all(&path).is_err() {
            tree.run(&format!("chmod -R u+rwx {round}; rm -r {round}"));
        }
    }
    assert!((100..ROUNDS - 100).contains(&accepted), "{accepted} accepted");
    assert_eq!(tree.describe("outside"), before);
    assert_eq!(tree.query("ls -A"), "outside");
}
