//! What `pack` selects, and how it handles a changing tree.

use std::io::{self, Write};
use std::os::unix::net::UnixListener;

use quorate_archive::{Error, ErrorKind, Root, Summary, pack};
use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::support::*;

#[test]
fn paths_resolve_inside_the_root() {
    let tree = Tree::new("mkdir -p a/b; touch a/b/f; ln -s /a/b a/abs; ln -s ../../.. up; ln -s loop loop");
    for (path, expected) in [
        ("a/b", "b/ b/f"),
        ("/a//b/", "b/ b/f"),
        ("a/b/.", "./ ./f"),
        ("a/abs", "abs"),
        ("a/abs/", "abs/ abs/f"),
        ("a/abs/.", "./ ./f"),
        ("../up/a/abs/../b/f", "f"),
        ("/", "./ ./a/ ./a/abs ./a/b/ ./a/b/f ./loop ./up"),
    ] {
        assert_eq!(names(&tree.pack(path).unwrap().0), expected, "{path}");
    }
    assert_fails(tree.pack("no\nsuch"), ErrorKind::NotFound, r#""no\nsuch""#);
    assert_fails(tree.pack("a/b/f/"), ErrorKind::Conflict, "a/b/f");
    assert_fails(tree.pack("loop/"), ErrorKind::Conflict, "loop");
}

#[test]
fn sockets_are_skipped_and_warnings_are_bounded() {
    let tree = Tree::new("");
    for index in 0..13 {
        UnixListener::bind(tree.path(&index.to_string())).unwrap();
    }
    let (_, summary) = tree.pack("").unwrap();
    assert_eq!(summary.entries, 1);
    assert_eq!(summary.warnings[10..], ["and 3 more"]);
    assert_fails(tree.pack("0"), ErrorKind::Conflict, "socket");
}

#[test]
fn the_deepest_tree_that_packs_also_restores() {
    let deepest = "d/".repeat(256);
    let tree = Tree::new(&format!("mkdir -p {deepest}"));
    Tree::new("").restore(&tree.pack("").unwrap().0).unwrap();
    tree.run(&format!("touch {deepest}f"));
    for path in ["", "d"] {
        let mut bytes = Vec::new();
        assert_fails(pack(&tree.root(), path.as_ref(), &mut bytes), ErrorKind::Conflict, "levels deep");
        assert_fails(Tree::new("").restore(&bytes), ErrorKind::InvalidArchive, "truncated");
    }
}

/// Runs a script when the first header is written.
struct Interfering<'a>(&'a Tree, Option<&'a str>);

impl Write for Interfering<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(script) = self.1.take() {
            self.0.run(script);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn pack_during(path: &str, script: &str) -> Result<Summary, Error> {
    let tree = Tree::new("echo old >f; truncate -s 1M holes; touch -d @1 f .");
    pack(&tree.root(), path.as_ref(), &mut Interfering(&tree, Some(script)))
}

#[test]
fn changes_are_reported() {
    for (path, script) in [("f", "echo more >>f"), ("f", "echo new >f"), ("f", "rm f"), ("", "rm f")] {
        assert_eq!(pack_during(path, script).unwrap().warnings.len(), 1, "{script}");
    }
    for path in ["f", "holes"] {
        assert_fails(pack_during(path, "truncate -s 1 f holes"), ErrorKind::Changed, "shrank");
    }
}

#[test]
fn a_failed_output_is_a_stream_error() {
    let result = pack(&Tree::new("").root(), "".as_ref(), &mut [0; 100].as_mut_slice());
    assert_fails(result, ErrorKind::Stream, "failed to write");
}

#[test]
fn swapping_a_directory_for_a_symlink_never_leads_outside() {
    let tree = Tree::in_memory("mkdir -p root/a outside; echo SECRET >outside/f; ln -s ../outside root/b");
    let root = Root::open(&tree.path("root")).unwrap();
    let before = tree.describe("outside");
    let input = archive(&[directory("a", 0o700), file("a/f", "new")]);
    std::thread::scope(|scope| {
        let copier = scope.spawn(|| {
            for path in ["", "a/."].repeat(500) {
                let mut bytes = Vec::new();
                let _ = pack(&root, path.as_ref(), &mut bytes);
                assert!(!String::from_utf8_lossy(&bytes).contains("SECRET"));
                let _ = quorate_archive::unpack(&root, path.as_ref(), None, &mut input.as_slice());
            }
        });
        while !copier.is_finished() {
            renameat_with(CWD, tree.path("root/a"), CWD, tree.path("root/b"), RenameFlags::EXCHANGE).unwrap();
        }
    });
    assert_eq!(tree.describe("outside"), before);
}
