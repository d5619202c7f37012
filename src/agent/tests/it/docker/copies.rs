//! Files that are copied into a volume, over the lives of several tasks.

use serde_json::{from_value, json};

use super::*;

const DATABASE: &str = "SQLite format 3\0";

/// A volume, and the agent's directory.
struct Site {
    cluster: Cluster,
    root: tempfile::TempDir,
    tasks: u64,
    // Last, because the cluster removes its containers first.
    volume: EngineVolume,
}

struct EngineVolume(String);

impl Drop for EngineVolume {
    fn drop(&mut self) {
        docker(&["volume", "rm", "--force", &self.0]);
    }
}

impl Site {
    fn new() -> Self {
        let cluster = Cluster::new();
        let volume = EngineVolume(format!("quorate-test-{}", cluster.0.to_lowercase()));
        Self { cluster, root: tempfile::tempdir().unwrap(), tasks: 0, volume }
    }

    /// A new runtime each time, as after a restart of the agent.
    fn runtime(&self) -> DockerRuntime {
        engine().with_copy_records(self.root.path().join("copies"))
    }

    fn task(&mut self, files: &[(&str, &str)], script: &str) -> Work {
        self.tasks += 1;
        let mut work = self.cluster.shell(self.tasks, &format!("cd /data; {script}"));
        let volume = Volume::Named { source: self.volume.0.clone(), options: Default::default() };
        work.volumes.insert(name("data"), volume);
        work.spec.mounts.push(Mount { volume: name("data"), target: "/data".to_owned(), read_only: false });
        for (file, content) in files {
            let source = self.root.path().join(file);
            let target = format!("/data/{file}");
            std::fs::write(&source, content).unwrap();
            let reference = json!({"name": "a", "target": target, "copy": true});
            work.spec.options.configs.push(from_value(reference).unwrap());
            work.secrets.mounts.push((source, target));
        }
        work
    }

    async fn run(&mut self, files: &[(&str, &str)], script: &str) -> String {
        let work = self.task(files, script);
        let runtime = self.runtime();
        let printed = outcome(&runtime, &work).await.1;
        runtime.remove(&work.unit).await.unwrap();
        printed
    }
}

#[tokio::test]
async fn a_deleted_file_returns_only_with_new_content_or_in_a_new_volume() {
    let mut site = Site::new();
    assert_eq!(site.run(&[("a", "1")], "cat *; rm a").await, "1");
    assert_eq!(site.run(&[("a", "1"), ("b", "2")], "cat *").await, "2");
    assert_eq!(site.run(&[("a", "3"), ("b", "2")], "cat *; rm a").await, "32");
    docker(&["volume", "rm", &site.volume.0]);
    assert_eq!(site.run(&[("a", "3")], "cat *").await, "3");
}

#[tokio::test]
async fn a_file_that_an_agent_without_records_copied_stays_deleted() {
    let mut site = Site::new();
    let old = site.task(&[("a", "1")], "rm a; echo removed; exec sleep 1000");
    run(&engine(), &old).await;
    until("the deletion", || (docker(&["logs", &old.unit.to_string()]) == "removed").then_some(())).await;
    site.runtime().details(&old).await.unwrap();
    assert_eq!(site.run(&[("a", "1"), ("b", "2")], "cat *").await, "2");
}

#[tokio::test]
async fn nothing_is_copied_into_a_database_that_a_container_has_written() {
    let mut site = Site::new();
    site.run(&[("one.db", DATABASE), ("two.db", DATABASE)], "echo >>one.db; echo >two.db-wal").await;
    let edited = format!("{DATABASE}edited");
    let files = [("one.db", DATABASE), ("one.db-wal", "stale"), ("two.db", &edited)];
    assert_eq!(site.run(&files, "echo *; grep -c edited two.db").await, "one.db two.db two.db-wal\n0");
}
