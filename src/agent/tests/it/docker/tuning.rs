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
    let (root, cluster) = (tempfile::tempdir().unwrap(), Cluster::new());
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
    let (root, cluster) = (tempfile::tempdir().unwrap(), Cluster::new());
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
