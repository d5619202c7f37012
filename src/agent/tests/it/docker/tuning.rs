//! `engine`, `mountOptions` and copied files, seen from inside the container.

use serde_json::{from_value, json};

use super::*;

fn mount(work: &mut Work, name: &str, volume: Volume) {
    work.volumes.insert(name.parse().unwrap(), volume);
    work.spec.mounts.push(Mount {
        volume: name.parse().unwrap(),
        target: format!("/{name}"),
        read_only: false,
    });
}

#[tokio::test]
async fn tuning_and_mount_options_take_effect() {
    let root = tempfile::tempdir().unwrap();
    let cluster = Cluster::new();
    let script = "cat /proc/sys/kernel/domainname /proc/self/oom_score_adj; test -p /dev/stdin && echo open
        stat -c %a /scratch; grep -c 'scratch.*noexec' /proc/mounts; touch /host/made";
    let mut work = cluster.shell(1, script);
    mount(&mut work, "host", Volume::Bind { source: root.path().join("new").display().to_string() });
    mount(&mut work, "scratch", Volume::Tmpfs { size_bytes: 0 });
    work.spec.options = from_value(json!({
        "engine": {"domainName": "shop.test", "oomScoreAdjust": "900", "stdinOpen": true, "platform": "linux"},
        "mountOptions": [{"target": "/host", "createSource": true}, {"target": "/scratch", "tmpfsFlags": ["exec", "mode=750"]}],
    }))
    .unwrap();
    assert_eq!(outcome(&engine(), &work).await.1, "shop.test\n900\nopen\n750\n0");
    assert!(root.path().join("new/made").exists());
}

#[tokio::test]
async fn a_copy_is_updated_until_the_container_changes_it() {
    let root = tempfile::tempdir().unwrap();
    let cluster = Cluster::new();
    let value = root.path().join("value");
    for (task, content, expected) in [(1, "one", "oneone"), (2, "two", "twoone+")] {
        std::fs::write(&value, content).unwrap();
        let mut work = cluster.shell(task, "cat /data/in/a /data/in/b; printf + >> /data/in/b");
        mount(&mut work, "data", Volume::Bind { source: root.path().display().to_string() });
        for target in ["/data/in/a", "/data/in/b"] {
            work.spec
                .options
                .configs
                .push(from_value(json!({"name": "a", "target": target, "copy": true})).unwrap());
            work.secrets.mounts.push((value.clone(), target.to_owned()));
        }
        assert_eq!(outcome(&engine(), &work).await.1, expected);
    }
}

#[tokio::test]
async fn a_new_volume_gets_the_owner_of_its_copied_files() {
    use std::os::unix::fs::{MetadataExt as _, chown};

    let file = tempfile::NamedTempFile::new().unwrap();
    let cluster = Cluster::new();
    let owner = || file.as_file().metadata().unwrap().uid();
    if owner() == 0 {
        chown(file.path(), Some(1234), None).unwrap();
    }
    let source = format!("quorate-test-{}", cluster.0.to_lowercase());
    let mut seen = Vec::new();
    // The second task gets the file again, but keeps the owner that the first one chose.
    for task in [1, 2] {
        let mut work = cluster.shell(task, "stat -c '%u %a' /data; chown 77 /data; rm /data/a");
        mount(&mut work, "data", Volume::Named { source: source.clone(), options: Default::default() });
        work.spec.options = from_value(json!({
            "configs": [{"name": "a", "target": "/data/a", "copy": true}],
            "mountOptions": [{"target": "/data", "noCopy": true}],
        }))
        .unwrap();
        work.secrets.mounts.push((file.path().to_owned(), "/data/a".to_owned()));
        seen.push(outcome(&engine(), &work).await.1);
    }
    drop(cluster);
    docker(&["volume", "rm", &source]);
    assert_eq!(seen, [format!("{} 755", owner()), "77 755".to_owned()]);
}

#[tokio::test]
async fn without_its_entrypoint_an_image_still_runs_its_command() {
    let cluster = Cluster::new();
    let mut work = cluster.shell(1, "");
    work.spec.command.clear();
    work.spec.options = from_value(json!({"engine": {"noEntrypoint": true}})).unwrap();
    assert_eq!(engine().create(&work).await, Ok(Observed::Created));
    assert_eq!(docker(&["inspect", "--format={{.Path}}", &work.unit.to_string()]), "/bin/sh");
}
