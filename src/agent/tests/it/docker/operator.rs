//! An operator uses the Docker client on a task's container.

use quorate_model::HealthState::Unhealthy;
use quorate_model::TaskState;
use quorate_wire::agent::TaskStatus;

use super::health::{start, welcomed};
use super::recovery::container;
use super::*;
use crate::support::manager::{Manager, assignment, desired, is};

#[tokio::test]
async fn the_status_follows_every_docker_command() {
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::new();
    let _agent = start(&manager, dir.path()).await;
    let mut conn = welcomed(&manager, &cluster).await;
    let mut spec = container("exec sleep 600");
    spec.stop = Some(quorate_wire::common::StopPolicy { signal: "SIGKILL".to_owned(), grace: None });
    let mut task = assignment(1, spec);
    task.spec.as_mut().unwrap().restart.as_mut().unwrap().attempts = Some(99);
    conn.complete(vec![task.clone()]).await;
    let mut last = conn.reaches(1, TaskState::Running).await;
    let id = last.instance.clone();
    let name = cluster.shell(1, "").unit.to_string();
    let shows = async |container: &str, format: &str, value: &str| {
        until(format, || (docker(&["inspect", "--format", format, container]) == value).then_some(())).await;
    };

    docker(&["rename", &id, &format!("{name}-renamed")]);
    shows(&id, "{{.Name}}", &format!("/{name}")).await;
    docker(&["update", "--restart", "always", "--cpus", "0.5", &id]);
    conn.status(1, |status| status.reason.contains("limits differ")).await;
    shows(&id, "{{.HostConfig.RestartPolicy.Name}}", "no").await;
    for (impair, repair, text) in [
        (vec!["pause", &id], vec!["unpause", &id], "paused"),
        (
            vec!["network", "disconnect", "bridge", &id],
            vec!["network", "connect", "bridge", &id],
            "disconnected",
        ),
    ] {
        docker(&impair);
        assert!(conn.status(1, is(Unhealthy)).await.health.unwrap().output.contains(text));
        docker(&repair);
        assert_eq!(conn.status(1, |status| status.health.is_none()).await.restarts, 0);
    }
    for command in ["restart", "stop", "kill"] {
        docker(&[command, &id]);
        let again = |status: &TaskStatus| {
            status.running_since.is_some() && status.running_since != last.running_since
        };
        last = conn.status(1, again).await;
    }
    docker(&["rm", "--force", &id]);
    conn.status(1, |status| status.running_since.is_some() && status.instance != id).await;
    docker(&["pause", &name]);
    conn.increment(vec![desired(task, TaskState::Shutdown)], Vec::new()).await;
    conn.reaches(1, TaskState::Shutdown).await;
    docker(&["start", &name]);
    shows(&name, "{{.State.Status}}", "exited").await;
}

#[tokio::test]
async fn a_pause_is_the_engines_and_hooks_have_their_own_settings() {
    use serde_json::json;
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::new();
    let _agent = start(&manager, dir.path()).await;
    let mut conn = welcomed(&manager, &cluster).await;
    let check = "until [ -e /trapped ]; do sleep 0.05; done; [ $(id -u)$PWD$A = 7/dev1 ]";
    let hook = json!({"exec": ["sh", "-c", check], "timeout": "5m", "user": "7", "workdir": "/dev", "env": {"A": "1"}});
    let program = container("trap 'exit 7' USR1; : >/trapped; sleep 600 & wait");
    let mut task =
        crate::support::manager::with_options(assignment(1, program), json!({"postStart": [hook]}));
    conn.complete(vec![task.clone()]).await;
    let pause = json!({"suspension": "SUSPENSION_PAUSED"});
    for (request, expected) in [(pause.clone(), "paused"), (json!({}), "running"), (pause, "paused")] {
        let status = conn.control(&mut task, "main", request).await;
        assert_eq!(docker(&["inspect", "--format", "{{.State.Status}}", &status.instance]), expected);
        assert_eq!((status.restarts, status.health), (0, None));
    }
    let stop = json!({"endsTask": true, "signal": "SIGUSR1", "graceMs": 600_000});
    conn.request(&mut desired(task, TaskState::Shutdown), "main", stop).await;
    assert_eq!(conn.reaches(1, TaskState::Shutdown).await.exit_code, Some(7));
}
