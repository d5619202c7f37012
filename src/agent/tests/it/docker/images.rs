//! Registry logins, digests and shared pulls, with the real engine.

use std::path::Path;

use quorate_agent::config::DockerConfig;
use quorate_base::Clock;
use quorate_model::ImagePull;
use quorate_runtime::docker::DockerRuntime;
use quorate_runtime::secrets::RegistrySecret;
use quorate_runtime::{FaultClass, Observed, Runtime as _, Work};

use crate::support::engine::{Cluster, FALSE_DIGEST, IMAGE, Registry, docker, engine};
use crate::support::{name, soon};

pub(super) fn pulled(cluster: &Cluster, image: &str) -> Work {
    let mut work = cluster.shell(1, "");
    work.spec.image = Some(image.to_owned());
    work.spec.pull = ImagePull::Always;
    work
}

pub(super) fn with_logins(file: &Path, text: &str) -> DockerRuntime {
    std::fs::write(file, text).unwrap();
    let config = DockerConfig { auth_file: Some(file.to_owned()), ..DockerConfig::default() };
    DockerRuntime::new(config, Clock::system())
}

#[tokio::test]
async fn basic_authentication_works_and_failures_have_a_reason() {
    // ann:secret
    let registry = Registry::start_behind(Some("YW5uOnNlY3JldA==")).await;
    let cluster = Cluster::new();
    let dir = tempfile::tempdir().unwrap();
    let work = pulled(&cluster, &registry.image);
    let file = dir.path().join("config.json");
    let auths = |auth: &str| format!(r#"{{"auths":{{{:?}:{{"auth":{auth:?}}}}}}}"#, registry.address);
    let runtime = with_logins(&file, "{}");
    let refused = soon("the pull", runtime.pull(&work)).await.unwrap_err();
    assert_eq!(refused.class, FaultClass::Permanent);
    assert!(refused.message.contains("requires a valid login"), "{refused}");
    // The file is read anew: a wrong login, then a helper, then the right one.
    std::fs::write(&file, auths("YW5uOndyb25n")).unwrap();
    let refused = soon("the pull", runtime.pull(&work)).await.unwrap_err();
    assert!(refused.message.contains("login") && !refused.message.contains("wrong"), "{refused}");
    std::fs::write(&file, r#"{"credsStore":"absent"}"#).unwrap();
    let refused = soon("the pull", runtime.pull(&work)).await.unwrap_err();
    assert!(refused.message.contains("docker-credential-absent cannot be run"), "{refused}");
    std::fs::write(&file, auths("YW5uOnNlY3JldA==")).unwrap();
    soon("the pull", runtime.pull(&work)).await.unwrap();
    docker(&["rmi", &registry.image]);
}

#[tokio::test]
async fn token_authentication_accepts_passwords_and_identity_tokens() {
    // ann:secret
    let registry = Registry::start_behind_tokens("YW5uOnNlY3JldA==", "identity-of-ann").await;
    let cluster = Cluster::new();
    let dir = tempfile::tempdir().unwrap();
    let work = pulled(&cluster, &registry.image);
    let file = dir.path().join("config.json");
    let auths = |entry: &str| format!(r#"{{"auths":{{{:?}:{{{entry}}}}}}}"#, registry.address);
    let runtime = with_logins(&file, "{}");
    let identity = |token: &str| auths(&format!(r#""auth":"YW5uOg==","identitytoken":{token:?}"#));
    for wrong in ["{}".to_owned(), auths(r#""auth":"YW5uOndyb25n""#), identity("stolen")] {
        std::fs::write(&file, wrong).unwrap();
        let refused = soon("the pull", runtime.pull(&work)).await.unwrap_err();
        assert_eq!(refused.class, FaultClass::Permanent, "{refused}");
        assert!(refused.message.contains("login") && !refused.message.contains("stolen"), "{refused}");
    }
    for right in [auths(r#""auth":"YW5uOnNlY3JldA==""#), identity("identity-of-ann")] {
        std::fs::write(&file, right).unwrap();
        soon("the pull", runtime.pull(&work)).await.unwrap();
        docker(&["rmi", &registry.image]);
    }
}

#[tokio::test]
async fn a_reference_stands_for_a_digest_on_the_node_or_in_its_registry() {
    let registry = Registry::start_behind(Some("YW5uOnNlY3JldA==")).await;
    let cluster = Cluster::new();
    let dir = tempfile::tempdir().unwrap();
    let work = pulled(&cluster, &registry.image);
    let file = dir.path().join("config.json");
    let runtime = with_logins(&file, "{}");
    let refused = soon("the digest", runtime.resolve(&registry.image, false)).await.unwrap_err();
    assert!(refused.message.contains("login"), "{refused}");
    let auth = format!(r#"{{"auths":{{{:?}:{{"auth":"YW5uOnNlY3JldA=="}}}}}}"#, registry.address);
    std::fs::write(&file, auth).unwrap();
    let asked = soon("the digest", runtime.resolve(&registry.image, false)).await.unwrap();
    assert!(asked.starts_with("sha256:"), "{asked}");
    soon("the pull", runtime.pull(&work)).await.unwrap();
    let named = docker(&["inspect", "--format", "{{index .RepoDigests 0}}", &registry.image]);
    assert_eq!(named.split_once('@').unwrap().1, asked);
    // On the node: its registry is not asked any more.
    let before = registry.asked();
    assert_eq!(soon("the digest", runtime.resolve(&registry.image, false)).await.unwrap(), asked);
    assert_eq!(registry.asked(), before);
    // A different local image has this tag. A fresh lookup still returns the registry's digest.
    docker(&["rmi", &registry.image]);
    docker(&["tag", IMAGE, &registry.image]);
    assert_eq!(soon("the digest", runtime.resolve(&registry.image, false)).await.unwrap(), "");
    assert_eq!(soon("the digest", runtime.resolve(&registry.image, true)).await.unwrap(), asked);
    docker(&["rmi", &registry.image]);
    assert_eq!(soon("the digest", runtime.resolve(IMAGE, false)).await.unwrap(), "", "it is of no registry");
}

#[tokio::test]
async fn an_image_with_a_digest_is_run_by_it_and_never_another() {
    let cluster = Cluster::new();
    let runtime = engine();
    let registry = Registry::start().await;
    let mut work = pulled(&cluster, &registry.image);
    soon("the pull", runtime.pull(&work)).await.unwrap();
    let named = docker(&["inspect", "--format", "{{index .RepoDigests 0}}", &registry.image]);
    docker(&["rmi", &registry.image]);
    work.spec.digest = Some(named.split_once('@').unwrap().1.to_owned());
    work.spec.pull = ImagePull::IfMissing;
    // The tag now refers to another image.
    work.spec.image = Some(registry.image.replace(":1", ":2"));
    soon("the pull", runtime.pull(&work)).await.unwrap();
    assert_eq!(runtime.create(&work).await, Ok(Observed::Created));
    let image = docker(&["inspect", "--format", "{{.Config.Image}}", &work.unit.to_string()]);
    assert_eq!(image, named.replace('@', ":2@"));
    runtime.remove(&work.unit).await.unwrap();
    docker(&["rmi", &named]);
    work.spec.digest = Some(FALSE_DIGEST.to_owned());
    let fault = soon("the pull", runtime.pull(&work)).await.unwrap_err();
    assert!(fault.message.contains("does not match the digest"), "{fault}");
}

#[tokio::test]
async fn a_registry_that_refuses_is_named_as_such_and_does_not_block_a_digest_on_the_node() {
    let cluster = Cluster::new();
    let runtime = engine();
    let registry = Registry::start().await;
    let mut work = pulled(&cluster, &registry.image);
    let digest = runtime.resolve(&registry.image, true).await.unwrap();
    runtime.pull(&work).await.unwrap();
    // The classic store words a 403 like a missing login.
    for (status, class, text) in
        [(403, FaultClass::Permanent, "login"), (429, FaultClass::Throttled, "rate limit")]
    {
        registry.refuse_with(status);
        let fault = runtime.pull(&work).await.unwrap_err();
        assert!(fault.class == class && fault.message.contains(text), "{fault:?}");
    }
    assert_eq!(runtime.resolve(&registry.image, false).await.unwrap(), digest, "the agent pulled it");
    work.spec.digest = Some(digest);
    assert_eq!(runtime.pull(&work).await, Ok(()));
    docker(&["rmi", &registry.image]);
}

#[tokio::test]
async fn tasks_that_want_one_image_at_once_share_its_pull() {
    let cluster = Cluster::new();
    let runtime = engine();
    let registry = Registry::start().await;
    let work = pulled(&cluster, &registry.image);
    soon("the pull", runtime.pull(&work)).await.unwrap();
    let before = registry.asked();
    soon("the pull", runtime.pull(&work)).await.unwrap();
    let one = registry.asked() - before;
    let before = registry.asked();
    let all = async { tokio::join!(runtime.pull(&work), runtime.pull(&work), runtime.pull(&work)) };
    assert_eq!(soon("the pulls", all).await, (Ok(()), Ok(()), Ok(())));
    assert_eq!(registry.asked() - before, one);
    docker(&["rmi", &registry.image]);
}

#[tokio::test]
async fn only_unused_images_that_the_agent_brought_are_collected() {
    let cluster = Cluster::new();
    let dir = tempfile::tempdir().unwrap();
    let ours = Registry::start().await;
    let theirs = Registry::start().await;
    let runtime = || engine().with_image_list(dir.path().join("images.json"));
    let exists = |image: &str| !docker(&["images", "--quiet", image]).is_empty();
    let work = pulled(&cluster, &ours.image);
    engine().pull(&pulled(&cluster, &theirs.image)).await.unwrap();
    runtime().pull(&pulled(&cluster, &theirs.image)).await.unwrap();
    runtime().pull(&work).await.unwrap();
    runtime().collect_images(std::slice::from_ref(&work.spec)).await;
    runtime().create(&work).await.expect("a task needs the image");
    runtime().collect_images(&[]).await;
    assert!(exists(&ours.image), "a container uses it");
    runtime().remove(&work.unit).await.unwrap();
    runtime().collect_images(&[]).await;
    assert!(!exists(&ours.image) && exists(&theirs.image));
    docker(&["rmi", &theirs.image]);
}

/// A task of `namespace` that never pulls.
fn peeking(cluster: &Cluster, namespace: &str, image: &str) -> Work {
    let mut work = cluster.shell(2, "");
    work.unit.namespace = name(namespace);
    work.spec.image = Some(image.to_owned());
    work
}

async fn is_withheld(runtime: &DockerRuntime, work: &Work) -> bool {
    let refusals = [runtime.pull(work).await.err(), runtime.create(work).await.err()];
    refusals
        .iter()
        .all(|fault| fault.as_ref().is_some_and(|fault| fault.message.contains("is not on this node")))
}

#[tokio::test]
async fn an_image_that_took_a_secret_is_only_for_those_who_can_pull_it() {
    let registry = Registry::start_behind(Some("YW5uOnNlY3JldA==")).await;
    let cluster = Cluster::new();
    let dir = tempfile::tempdir().unwrap();
    // Each call stands for a restarted agent.
    let runtime = || engine().with_image_access(dir.path().join("access.json"), []);
    let mut own = pulled(&cluster, &registry.image);
    own.secrets.registry = RegistrySecret::new(b"ann:secret");
    runtime().pull(&own).await.unwrap();
    let names = docker(&["inspect", "--format", "{{.Id}} {{index .RepoDigests 0}}", &registry.image]);
    let (id, digest) = names.split_once(' ').unwrap();
    for image in [&registry.image, id, &id[7..19], digest] {
        assert!(is_withheld(&runtime(), &peeking(&cluster, "eve", image)).await, "{image}");
        assert!(runtime().pull(&peeking(&cluster, "default", image)).await.is_ok(), "{image}");
    }
    assert!(runtime().resolve(&registry.image, false).await.unwrap_err().message.contains("login"));
    let mut other = peeking(&cluster, "eve", &registry.image);
    other.secrets.registry = RegistrySecret::new(b"ann:wrong");
    assert!(is_withheld(&runtime(), &other).await);
    other.secrets.registry = own.secrets.registry.clone();
    runtime().pull(&other).await.unwrap();
    docker(&["rmi", &registry.image]);
}

#[tokio::test]
async fn a_public_image_stays_public_when_it_is_pulled_with_a_secret() {
    let cluster = Cluster::new();
    let runtime = engine();
    let registry = Registry::start().await;
    let mut own = pulled(&cluster, &registry.image);
    own.secrets.registry = RegistrySecret::new(b"ann:secret");
    runtime.pull(&own).await.unwrap();
    assert_eq!(runtime.create(&peeking(&cluster, "eve", &registry.image)).await, Ok(Observed::Created));
    drop(cluster);
    docker(&["rmi", &registry.image]);
}

#[tokio::test]
async fn an_uploaded_image_is_withheld_from_other_namespaces_under_every_name() {
    let cluster = Cluster::new();
    let runtime = engine();
    let registry = Registry::start().await;
    runtime.pull(&pulled(&cluster, &registry.image)).await.unwrap();
    let id = docker(&["inspect", "--format", "{{.Id}}", &registry.image]);
    let uploaded = format!("quorate.internal/shop/web:{}", &id[7..23]);
    docker(&["tag", &id, &uploaded]);
    docker(&["rmi", &registry.image]);
    for image in [&format!("docker.io/{uploaded}"), &id, &id[7..19]] {
        assert!(is_withheld(&runtime, &peeking(&cluster, "eve", image)).await, "{image}");
    }
    runtime.pull(&peeking(&cluster, "shop", &uploaded)).await.unwrap();
    docker(&["rmi", &uploaded]);
}

#[tokio::test]
async fn a_pull_for_another_platform_leaves_the_shared_tag_alone() {
    let cluster = Cluster::new();
    let runtime = engine();
    let registry = Registry::start_for("riscv64").await;
    let id = |image: &str| docker(&["inspect", "--format", "{{.Id}}", image]);
    let mut work = pulled(&cluster, &registry.image);
    work.spec.options.engine.get_or_insert_default().platform = "linux/riscv64".to_owned();
    runtime.pull(&work).await.unwrap();
    assert!(is_withheld(&runtime, &peeking(&cluster, "eve", &registry.image)).await);
    docker(&["tag", IMAGE, &registry.image]);
    runtime.pull(&work).await.unwrap();
    assert_eq!(id(&registry.image), id(IMAGE));
    assert_eq!(runtime.create(&work).await, Ok(Observed::Created));
    let own = docker(&["inspect", "--format", "{{.Config.Image}}", &work.unit.to_string()]);
    assert_eq!(docker(&["inspect", "--format", "{{.Architecture}}", &own]), "riscv64");
    drop(cluster);
    docker(&["rmi", &registry.image, &own]);
}

#[tokio::test]
async fn a_running_container_is_measured() {
    let cluster = Cluster::new();
    let runtime = engine();
    let work = cluster.shell(1, "while :; do :; done");
    runtime.create(&work).await.unwrap();
    runtime.start(&work).await.unwrap();
    let absent = cluster.shell(2, "true").unit;
    let used = runtime.usage(&[work.unit.clone(), absent]).await;
    assert_eq!(used.len(), 1, "what does not run is left out");
    let used = used[&work.unit.task];
    assert!(used.memory_bytes > 0 && used.pids > 0, "{used:?}");
    assert!(!runtime.data_roots().is_empty());
}

#[test]
fn the_shim_parses_references() {
    let mut shim = std::process::Command::new(crate::support::shim().program);
    let output = shim.args(["--parse-image", "r.test/a:2"]).output().unwrap();
    let parsed: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!([&parsed["Ok"]["repository"], &parsed["Ok"]["version"]], ["r.test/a", "2"]);
}
