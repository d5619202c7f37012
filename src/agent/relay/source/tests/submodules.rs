//! Submodules, with a worker that asks for them one at a time.

use super::*;

/// Its worker asks for each of `paths` that is missing, unless the agent has given a reason, which it then prints.
fn node_that_uses(paths: &str, script: &str) -> Node {
    Node::new(&format!(
        "if grep -ao 'it is a submodule.*'; then : >/var/tmp/outcome; exit; fi
        for path in {paths}; do
            [ -e /checkout/$path ] || {{ printf '%s\\0' $path >/var/tmp/wanted; exit; }}
        done
        {script}"
    ))
}

/// Commits a submodule, which is the repository's only one with a URL.
fn add(forge: &Forge, path: &str, url: &str, commit: &str) -> String {
    forge.git(&format!("update-index --add --cacheinfo 160000,{commit},{path}"));
    forge.commit(".gitmodules", format!("[submodule \"a.b\"]\npath = {path}\nurl = {url}\n"))
}

#[tokio::test]
async fn nested_submodules_are_fetched_and_only_the_sources_server_gets_its_token() {
    let other = Forge::start().await;
    let fonts = other.commit("font", "serif\n");
    let forge = Forge::start().await;
    let theme = add(&forge, "fonts", &other.remote("public", "").url, &fonts);
    let commit = add(&forge, "theme", "../theme.git", &theme);
    let node = node_that_uses(
        "theme theme/fonts",
        "stat -c '%a %u' /checkout/theme; cat /checkout/theme/fonts/font",
    );
    let report = node.deploy(&forge, run_of(&commit)).await;
    success(&report);
    assert!(report.log.ends_with("755 0\nserif\n"), "{}", report.log);
    assert_eq!(other.logins(), 0);
}

#[tokio::test]
async fn what_is_not_used_is_neither_fetched_nor_deployed() {
    let forge = Forge::start().await;
    let first = forge.commit("video", "version https://git-lfs.github.com/spec/v1\n");
    let commit = add(&forge, "theme", "../silent", &first);
    let node = Node::new("grep -aq 'video.*Git LFS'; test ! -e /checkout/video; test ! -e /checkout/theme");
    assert_eq!(success(&node.deploy(&forge, run_of(&commit)).await).id, commit);
}

#[tokio::test]
async fn a_submodule_is_confined_like_the_source() {
    let forge = Forge::start().await;
    let first = forge.commit("a", "1");
    let by_name = forge.remote("public", "").url.replace("127.0.0.1", "localhost");
    let node = node_that_uses("theme", "");
    for (url, reason) in [
        ("file:///repository", "must be https://"),
        ("ext::true", "must be https://"),
        ("git@other.invalid:theme", "give it an HTTPS URL"),
        (by_name.as_str(), "leads to the node itself"),
    ] {
        let log = node.deploy(&forge, run_of(&add(&forge, "theme", url, &first))).await.log;
        assert!(log.contains(reason), "{log}");
    }
}

#[tokio::test]
async fn the_limits_count_submodules() {
    let forge = Forge::start().await;
    let first = forge.commit("a", "0".repeat(60_000));
    let commit = add(&forge, "theme", "../theme", &first);
    let mut node = node_that_uses("theme", "");
    for (limits, reason) in [
        (Limits { bytes: 100_000, files: 9 }, "when checked out"),
        (Limits { bytes: 1 << 20, files: 2 }, "2 files"),
    ] {
        node.sources.limits = limits;
        let log = node.deploy(&forge, run_of(&commit)).await.log;
        assert!(log.contains(reason), "{log}");
    }
}
