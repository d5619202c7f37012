//! What a node transfers for a repository that it has fetched before.

use std::os::unix::fs::PermissionsExt as _;

use futures::future::join_all;

use super::*;

/// More than the protocol and a small commit take, and far less than the large file.
const SMALL_BYTES: usize = 4000;

/// A forge with a large file, its commit, and a node that has deployed that.
async fn warm() -> (Forge, String, Node) {
    let forge = Forge::start().await;
    let first = forge.commit("large", fs::read("/bin/sh").unwrap());
    let node = Node::new("cmp /bin/sh /checkout/large");
    success(&node.deploy(&forge, run_of(&first)).await);
    assert!(forge.take_sent_bytes() > 5 * SMALL_BYTES);
    (forge, first, node)
}

#[tokio::test]
async fn concurrent_runs_transfer_a_push_once() {
    let (forge, first, node) = warm().await;
    forge.git("config uploadpack.allowFilter false");
    forge.commit("README", "1");
    let run = SourceDeployment { previous_commit: first, ..run_of(&forge.commit("README", "2")) };
    for report in join_all((0..8).map(|_| node.deploy(&forge, run.clone()))).await {
        assert!(!success(&report).history_rewritten);
    }
    assert!(forge.take_sent_bytes() < SMALL_BYTES);
}

#[tokio::test]
async fn other_credentials_and_namespaces_get_nothing_from_the_cache() {
    let (forge, first, node) = warm().await;
    let remote = forge.remote("app", "");
    let report =
        node.serve(GitRemote { token: "wrong-token".into(), ..remote.clone() }, Some(run_of(&first))).await;
    assert_fails(&report, SourceFault::Forge, "refused the credentials");
    let own = node.sources.cache.of("", &remote, &first);
    assert!(!Arc::ptr_eq(&own, &node.sources.cache.of("other", &remote, &first)));
}

#[tokio::test]
async fn a_force_push_that_drops_every_cached_commit_is_fetched() {
    let (forge, first, node) = warm().await;
    for args in ["commit --amend -m rewritten", "reflog expire --expire=now --all", "gc --prune=now"] {
        forge.git(args);
    }
    let run = SourceDeployment { previous_commit: first, ..run_of(&forge.git("rev-parse HEAD")) };
    assert!(success(&node.deploy(&forge, run).await).history_rewritten);
}

#[tokio::test]
async fn a_damaged_cache_is_replaced() {
    let (forge, first, node) = warm().await;
    let list = |path: PathBuf| fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
    let is_pack = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "pack");
    let pack = list(node.sources.dir.clone()).flat_map(list).find(is_pack).unwrap();
    let mut bytes = fs::read(&pack).unwrap();
    bytes[SMALL_BYTES] ^= 1;
    fs::set_permissions(&pack, fs::Permissions::from_mode(0o644)).unwrap();
    fs::write(pack, bytes).unwrap();
    for is_fetched in [true, false] {
        success(&node.deploy(&forge, run_of(&first)).await);
        assert_eq!(forge.take_sent_bytes() > 0, is_fetched);
    }
}

#[tokio::test]
async fn a_run_that_is_killed_while_it_fetches_leaves_the_cache_usable() {
    let (forge, _, node) = warm().await;
    let second = forge.commit("README", "1");
    // Git outlives its run by a moment. If it could go on without its files, it would ask for everything.
    let is_stalled = forge.stall_next_fetch();
    tokio::select! {
        () = until(is_stalled) => {}
        report = node.deploy(&forge, run_of(&second)) => panic!("{report:?}"),
    }
    success(&node.deploy(&forge, run_of(&second)).await);
    assert!(forge.take_sent_bytes() < SMALL_BYTES);
}
