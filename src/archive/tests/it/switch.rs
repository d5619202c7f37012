//! Copies that take the place of a path.

use quorate_archive::Root;
use quorate_archive::mirror::{self, Output, Scan};

use crate::support::Tree;

const COPY: &str = "mkdir -p copy/d copy/lost+found; echo a >copy/a; echo b >copy/d/b; chmod 2750 copy";

#[test]
fn a_copy_appears_at_a_vacant_path_with_its_own_mode() {
    for (before, is_mount_point) in [
        (":", false),
        ("mkdir -p srv/data", false),
        ("mkdir -p srv/data", true),
        ("mkdir -p srv/data/lost+found srv/data/.quorate-volumes/other", true),
    ] {
        let node = Tree::in_memory(&format!("{COPY}; {before}"));
        let path = node.path("srv/data");
        assert!(mirror::is_vacant(&path).unwrap(), "{before}");
        for _repeated in 0..2 {
            mirror::install(&node.path("copy"), &path, is_mount_point).unwrap();
            assert_eq!(node.query("ls; ls srv; cd srv/data; stat -c %a .; cat a d/b"), "srv data 2750 a b");
        }
        for _repeated in 0..2 {
            mirror::withdraw(&path, &node.path("kept"), is_mount_point).unwrap();
            assert!(mirror::is_vacant(&path).unwrap(), "{before}");
            assert_eq!(node.query("cd kept; stat -c %a .; cat a d/b"), "2750 a b");
        }
    }
}

#[test]
fn an_interrupted_move_into_a_mount_point_is_completed() {
    let node = Tree::in_memory(&format!("{COPY}; mkdir data; mv copy/a data"));
    mirror::install(&node.path("copy"), &node.path("data"), true).unwrap();
    assert_eq!(node.query("ls; cat data/a data/d/b"), "data a b");
}

#[test]
fn clearing_a_path_spares_other_copies_and_what_links_lead_to() {
    let node = Tree::in_memory(&format!(
        "{COPY}; mkdir other copy/.quorate-volumes; touch file other/a copy/.quorate-volumes/b; ln -s ../other copy/link"
    ));
    for name in ["copy", "file", "absent"] {
        mirror::clear(&node.path(name)).unwrap();
        assert!(mirror::is_vacant(&node.path(name)).unwrap(), "{name}");
    }
    assert_eq!(node.query("find . ! -type d | sort"), "./copy/.quorate-volumes/b ./other/a");
}

#[test]
fn nothing_at_the_path_is_overwritten() {
    let file = "mkdir copy; echo a >copy/data.quorate-file";
    for (copy, foreign, path) in [
        (COPY, "mkdir data; echo own >data/a", "data/a"),
        (COPY, "echo own >data", "data"),
        (file, "echo own >data", "data"),
        (file, "mkdir data; echo own >data/a", "data/a"),
    ] {
        let node = Tree::in_memory(&format!("{copy}; {foreign}"));
        assert!(!mirror::is_vacant(&node.path("data")).unwrap());
        mirror::install(&node.path("copy"), &node.path("data"), false).unwrap_err();
        assert_eq!(node.query(&format!("cat {path}; test -d copy")), "own");
    }
}

#[test]
fn a_single_file_is_mirrored_alone_and_becomes_a_file_again() {
    let node = Tree::in_memory("mkdir a copy; echo rows >a/db; chmod 640 a/db; echo secret >a/beside");
    let source = Root::open_file(&node.path("a/db")).unwrap();
    let copy = Root::open(&node.path("copy")).unwrap();
    let scan = |root, previous, output| {
        let storage = tempfile::tempfile().unwrap();
        let scan = Scan { root, previous, storage, settled_before: 0, progress: &mut |_| Ok(()) };
        mirror::scan(scan, output).unwrap()
    };
    let first = scan(&source, None, Output::Tree(&copy));
    node.run("echo more >>a/db");
    let second = scan(&source, Some(&first), Output::Tree(&copy));
    assert_eq!(scan(&copy, None, Output::None).digest(), second.digest());
    quorate_archive::pack(&source, "beside".as_ref(), &mut Vec::new()).unwrap_err();

    mirror::install(&node.path("copy"), &node.path("b/db"), false).unwrap();
    assert_eq!(node.query("ls b; stat -c %a b/db; cat b/db"), "db 640 rows more");
    mirror::withdraw(&node.path("b/db"), &node.path("kept"), false).unwrap();
    assert_eq!(node.query("ls b; cat kept/db.quorate-file"), "rows more");
}

#[test]
fn the_directory_with_copies_is_neither_mirrored_nor_packed() {
    let source = Tree::in_memory("mkdir .quorate-volumes; echo a >.quorate-volumes/a; echo b >b");
    let copy = Tree::in_memory("");
    let storage = tempfile::tempfile().unwrap();
    let progress = &mut |_| Ok(());
    let scan = Scan { root: &source.root(), previous: None, storage, settled_before: 0, progress };
    mirror::scan(scan, Output::Tree(&copy.root())).unwrap();
    assert_eq!(copy.query("ls -A"), "b");
    assert_eq!(crate::support::names(&source.pack("").unwrap().0), "./ ./b");
}
