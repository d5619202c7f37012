//! The Docker runtime with the real engine.

mod copies;
mod gate;
mod health;
mod images;
mod operator;
mod options;
mod protocol;
mod recovery;
mod registry;
mod sandbox;
mod streams;
mod tuning;

use std::time::Duration;

use quorate_agent::config::DockerConfig;
use quorate_base::Clock;
use quorate_base::test_util::ReservedPort;
use quorate_model::{ImagePull, Limits, Mount, Port, Resources, StopPolicy, Volume};
use quorate_runtime::docker::DockerRuntime;
use quorate_runtime::{Cause, Exit, FaultClass, Observed, Runtime as _, Work};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::support::engine::{Cluster, Registry, docker, engine};
use crate::support::{exit, instance, name, soon, until};

async fn run(runtime: &DockerRuntime, work: &Work) -> Observed {
    runtime.pull(work).await.unwrap();
    assert_eq!(runtime.create(work).await, Ok(Observed::Created));
    runtime.start(work).await.unwrap()
}

/// Runs `work` to completion and returns its exit and output.
async fn outcome(runtime: &DockerRuntime, work: &Work) -> (Exit, String) {
    let end = async {
        run(runtime, work).await;
        exit(soon("the end", runtime.wait(&work.unit)).await.unwrap())
    };
    let exit = tokio::select! {
        // Follow the engine's events, as an agent does.
        never = async { loop { runtime.changed().await; } } => never,
        exit = end => exit,
    };
    (exit, docker(&["logs", &work.unit.to_string()]))
}

/// Fetches `/index.html` from a published port, retrying until the server is up.
async fn get_index(host: u16) -> String {
    soon("the server", async {
        loop {
            let mut response = String::new();
            if let Ok(mut stream) = tokio::net::TcpStream::connect(("127.0.0.1", host)).await
                && stream.write_all(b"GET /index.html HTTP/1.0\r\n\r\n").await.is_ok()
                && stream.read_to_string(&mut response).await.is_ok()
                && !response.is_empty()
            {
                return response;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await
}

async fn ready(work: &Work) {
    until("its output", || (docker(&["logs", &work.unit.to_string()]) == "ready").then_some(())).await;
}

#[tokio::test]
async fn the_probe_returns_the_engine_version() {
    let version = engine().probe().await.unwrap();
    assert_eq!(version, docker(&["version", "--format", "{{.Server.Version}}"]));
}

#[tokio::test]
async fn a_container_runs_to_its_exit_code_and_is_removed() {
    let cluster = Cluster::new();
    let runtime = engine();
    let work = cluster.shell(1, "echo out; exit 3");
    assert_eq!(runtime.inspect(&work.unit).await, Ok(Observed::Absent));
    let (exit, output) = outcome(&runtime, &work).await;
    assert_eq!((exit, output.as_str()), (Exit { code: Some(3), ..Exit::default() }, "out"));
    runtime.remove(&work.unit).await.unwrap();
    assert_eq!(runtime.inspect(&work.unit).await, Ok(Observed::Absent));
    runtime.remove(&work.unit).await.unwrap();
    assert_eq!(runtime.start(&work).await, Ok(Observed::Absent));
}

#[tokio::test]
async fn the_container_matches_its_spec() {
    let cluster = Cluster::new();
    let runtime = engine();
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("file"), "from the node").unwrap();
    let script = "id -u; pwd; echo $GREETING; echo $0; cat /host/file; \
                  touch /host/new 2>/dev/null || echo read-only; touch /scratch/new && df -k /scratch | tail -n 1";
    let mut work = cluster.shell(1, script);
    work.spec.args = vec!["an argument".to_owned()];
    work.spec.env.insert("GREETING".to_owned(), "hello world".to_owned());
    work.spec.user = Some("65534".to_owned());
    work.spec.workdir = Some("/tmp".to_owned());
    let mount =
        |volume: &str, read_only| Mount { volume: name(volume), target: format!("/{volume}"), read_only };
    work.spec.mounts = vec![mount("host", true), mount("scratch", false)];
    work.volumes = [
        (name("host"), Volume::Bind { source: dir.path().to_string_lossy().into_owned() }),
        (name("scratch"), Volume::Tmpfs { size_bytes: 1 << 20 }),
    ]
    .into();
    work.spec.limit = Limits { cpu_millis: 500, memory_bytes: 64 << 20, pids: 50 };
    work.spec.reserve = Resources { cpu_millis: 250, memory_bytes: 0 };
    let (exit, output) = outcome(&runtime, &work).await;
    assert_eq!(exit.code, Some(0), "{output}");
    let (received, size) = output.rsplit_once('\n').unwrap();
    assert_eq!(received, "65534\n/tmp\nhello world\nan argument\nfrom the noderead-only");
    assert!(size.split_whitespace().any(|word| word == "1024"), "{size}");
    let id = work.unit.to_string();
    let format =
        "{{.HostConfig.NanoCpus}} {{.HostConfig.Memory}} {{.HostConfig.PidsLimit}} {{.HostConfig.CpuShares}}";
    let shares = if docker(&["info", "--format", "{{.CgroupVersion}}"]) == "2" { 3_250 } else { 1_280 };
    assert_eq!(docker(&["inspect", "--format", format, &id]), format!("500000000 67108864 50 {shares}"));
    let format = "{{index .Config.Labels \"quorate.job\"}} {{index .Config.Labels \"quorate.task\"}}";
    assert_eq!(docker(&["inspect", "--format", format, &id]), "web t1");
}

/// The stage `docker-versions` mounts `/dev/shm` with `noexec`, as Debian does `/run`.
#[tokio::test]
async fn an_executable_config_runs() {
    use std::os::unix::fs::PermissionsExt as _;

    let cluster = Cluster::new();
    let dir = tempfile::tempdir_in("/dev/shm").unwrap();
    let script = dir.path().join("entrypoint.sh");
    std::fs::write(&script, "#!/bin/sh\necho started").unwrap();
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o555)).unwrap();
    let mut work = cluster.shell(1, "/entrypoint.sh && ! touch /entrypoint.sh 2>/dev/null");
    work.secrets.mounts = vec![(script, "/entrypoint.sh".to_owned())];
    let (exit, output) = outcome(&engine(), &work).await;
    assert_eq!((exit.code, output.trim()), (Some(0), "started"));
}

#[tokio::test]
async fn a_tmpfs_is_empty_and_writable_in_every_run_and_a_cpu_limit_fits_the_node() {
    let cluster = Cluster::new();
    let runtime = engine();
    let mut work =
        cluster.shell(1, "mkdir /scratch/new && grep -q '^tmpfs /scratch tmpfs .*noexec' /proc/mounts");
    work.spec.user = Some("10001".to_owned());
    work.spec.limit.cpu_millis = 4_096_000;
    work.spec.mounts =
        vec![Mount { volume: name("scratch"), target: "/scratch".to_owned(), read_only: false }];
    work.volumes = [(name("scratch"), Volume::Tmpfs { size_bytes: 0 })].into();
    runtime.create(&work).await.unwrap();
    for _ in 0..2 {
        runtime.start(&work).await.unwrap();
        assert_eq!(exit(runtime.wait(&work.unit).await.unwrap()).code, Some(0));
    }
    let limit = docker(&["inspect", "--format", "{{.HostConfig.NanoCpus}}", &work.unit.to_string()]);
    assert_eq!(limit, docker(&["info", "--format", "{{.NCPU}}000000000"]));
}

#[tokio::test]
async fn a_named_volume_outlives_its_container() {
    let cluster = Cluster::new();
    let runtime = engine();
    let volume = format!("quorate-test-{}", cluster.0.to_lowercase());
    let with_volume = |mut work: Work| {
        work.spec.mounts = vec![Mount { volume: name("data"), target: "/data".to_owned(), read_only: false }];
        work.volumes =
            [(name("data"), Volume::Named { source: volume.clone(), options: Default::default() })].into();
        work
    };
    let first = with_volume(cluster.shell(1, "echo kept > /data/x"));
    let second = with_volume(cluster.shell(2, "cat /data/x"));
    assert_eq!(outcome(&runtime, &first).await.0.code, Some(0));
    runtime.remove(&first.unit).await.unwrap();
    assert_eq!(outcome(&runtime, &second).await.1, "kept");
    runtime.remove(&second.unit).await.unwrap();
    docker(&["volume", "rm", &volume]);
}

#[tokio::test]
async fn a_published_port_works_and_a_conflict_is_transient() {
    let cluster = Cluster::new();
    let runtime = engine();
    let host = ReservedPort::new().unwrap().leak().port();
    let publish = |mut work: Work| {
        work.ports = [(
            name("http"),
            Port { container: 80, host: Some(host), udp: false, options: Default::default() },
        )]
        .into();
        work
    };
    let mut server = publish(cluster.shell(1, ""));
    server.spec.command = ["httpd", "-f", "-p", "80", "-h", "/www"].map(str::to_owned).to_vec();
    run(&runtime, &server).await;
    let response = get_index(host).await;
    assert!(response.starts_with("HTTP/1.0 200") || response.starts_with("HTTP/1.1 200"), "{response}");
    let second = publish(cluster.shell(2, "true"));
    runtime.create(&second).await.unwrap();
    let fault = runtime.start(&second).await.unwrap_err();
    assert_eq!(fault.class, FaultClass::Transient);
    assert!(fault.message.starts_with("cannot start: host port "), "{fault}");
    assert!(fault.message.contains(&host.to_string()), "{fault}");
}

#[tokio::test]
async fn stop_escalates_to_sigkill() {
    let cluster = Cluster::new();
    let runtime = engine();
    let mut polite = cluster.shell(1, "trap 'exit 7' INT; echo ready; while :; do sleep 0.05; done");
    polite.spec.stop = StopPolicy { signal: "SIGINT".to_owned(), grace: Duration::from_secs(30) };
    run(&runtime, &polite).await;
    ready(&polite).await;
    // Without a policy, as for an orphan, the one from creation applies.
    assert_eq!(exit(runtime.stop(&polite.unit, None).await.unwrap()).code, Some(7));
    let mut deaf = cluster.shell(2, "trap '' TERM; echo ready; while :; do sleep 0.05; done");
    deaf.spec.stop.grace = Duration::from_millis(50);
    run(&runtime, &deaf).await;
    ready(&deaf).await;
    let seen = runtime.stop(&deaf.unit, Some(&deaf.spec.stop)).await.unwrap();
    let killed = exit(seen);
    assert_eq!(
        (killed.code, killed.detail.as_str(), killed.cause),
        (Some(137), "killed by SIGKILL", Cause::Signal(9))
    );
    assert_eq!(exit(runtime.stop(&deaf.unit, None).await.unwrap()).code, Some(137));
}

#[tokio::test]
async fn only_a_stop_signal_from_outside_makes_exit_code_0_a_failure() {
    let cluster = Cluster::new();
    let runtime = engine();
    let server = async |task| {
        let work = cluster.shell(task, "trap 'exit 0' TERM HUP; echo ready; while :; do sleep 0.05; done");
        run(&runtime, &work).await;
        ready(&work).await;
        work
    };
    let cause = async |work: &Work| exit(soon("the end", runtime.wait(&work.unit)).await.unwrap()).cause;

    let stopped = server(1).await;
    docker(&["stop", "--time", "300", &stopped.unit.to_string()]);
    // Nothing follows the engine's events here, as when the agent is down. The engine keeps only its newest ones.
    assert_eq!(cause(&stopped).await, Cause::OutsideStop);

    let reloaded = server(2).await;
    docker(&["kill", "--signal", "HUP", &reloaded.unit.to_string()]);
    assert_eq!(cause(&reloaded).await, Cause::Itself);

    let signalled = server(3).await;
    runtime.signal(&signalled.unit, nix::sys::signal::Signal::SIGTERM).await.unwrap();
    assert_eq!(cause(&signalled).await, Cause::Itself);

    let ordered = server(4).await;
    runtime.stop(&ordered.unit, None).await.unwrap();
    assert_eq!(cause(&ordered).await, Cause::Itself);
}

#[tokio::test]
async fn another_agent_finds_what_runs_and_learns_its_exit_code() {
    let cluster = Cluster::new();
    let work = cluster.shell(1, "trap 'exit 5' TERM; echo ready; while :; do sleep 0.05; done");
    let started = run(&engine(), &work).await;
    assert_eq!(instance(&started), docker(&["inspect", "--format", "{{.Id}}", &work.unit.to_string()]));
    let next = engine();
    assert_eq!(next.list(&cluster.owner()).await, Ok(vec![work.unit.clone()]));
    assert_eq!(next.inspect(&work.unit).await.as_ref(), Ok(&started));
    assert_eq!(next.create(&work).await.as_ref(), Ok(&started), "already created");
    assert_eq!(next.start(&work).await.as_ref(), Ok(&started), "already started");
    ready(&work).await;
    docker(&["kill", "--signal", "TERM", &work.unit.to_string()]);
    assert_eq!(exit(soon("the end", next.wait(&work.unit)).await.unwrap()).code, Some(5));
    let mut other = cluster.owner();
    other.node = name("n2");
    assert_eq!(next.list(&other).await, Ok(Vec::new()), "of another node");
    // An in-place restart keeps the container and changes its start time.
    let again = next.start(&work).await.unwrap();
    assert_eq!(instance(&again), instance(&started));
    assert_ne!(again, started);
}

#[tokio::test]
async fn an_oom_kill_is_reported() {
    let cluster = Cluster::new();
    let runtime = engine();
    // The engine misses OOM kills in the first moments after a start.
    let mut work = cluster.shell(1, "sleep 1; exec dd if=/dev/zero of=/dev/null bs=200M count=1");
    // The limit also covers runc, which needs up to 10 MiB to start the container.
    work.spec.limit.memory_bytes = 32 << 20;
    let (exit, output) = outcome(&runtime, &work).await;
    assert_eq!(exit.detail, "out of memory: raise its memory limit", "{exit:?} {output}");
}

#[tokio::test]
async fn start_failures_have_a_reason() {
    let cluster = Cluster::new();
    let runtime = engine();
    let mut work = cluster.shell(1, "");
    work.spec.command = vec!["/bin/nope".to_owned()];
    runtime.create(&work).await.unwrap();
    let fault = runtime.start(&work).await.unwrap_err();
    assert_eq!(fault.class, FaultClass::Permanent);
    assert_eq!(fault.message, "cannot start: \"/bin/nope\": stat /bin/nope: no such file or directory");
    assert_eq!(runtime.inspect(&work.unit).await, Ok(Observed::Created));
    let mut lost = cluster.shell(2, "true");
    lost.spec.mounts = vec![Mount { volume: name("host"), target: "/host".to_owned(), read_only: true }];
    lost.volumes = [(name("host"), Volume::Bind { source: "/no/such/place".to_owned() })].into();
    let fault = runtime.create(&lost).await.unwrap_err();
    assert_eq!(fault.class, FaultClass::Permanent);
    assert!(fault.message.contains("/no/such/place"), "{fault}");
}

#[tokio::test]
async fn an_image_is_pulled_when_it_is_missing() {
    let cluster = Cluster::new();
    let runtime = engine();
    let registry = Registry::start().await;
    let mut work = cluster.shell(1, "");
    work.spec.image = Some(registry.image.clone());
    let fault = runtime.pull(&work).await.unwrap_err();
    assert_eq!(fault.class, FaultClass::Permanent);
    assert_eq!(
        fault.message,
        format!("image {} is not on this node, and the pull policy is never", registry.image)
    );
    let fault = runtime.create(&work).await.unwrap_err();
    assert_eq!(
        (fault.class, fault.message),
        (FaultClass::Permanent, format!("image {} is not on this node", registry.image))
    );
    for pull in [ImagePull::IfMissing, ImagePull::IfMissing, ImagePull::Always, ImagePull::Never] {
        work.spec.pull = pull;
        soon("the pull", runtime.pull(&work)).await.unwrap();
    }
    assert_eq!(runtime.create(&work).await, Ok(Observed::Created));
    runtime.remove(&work.unit).await.unwrap();
    docker(&["rmi", &registry.image]);
}

#[tokio::test]
async fn pull_failures_have_a_reason() {
    let cluster = Cluster::new();
    let runtime = engine();
    let registry = Registry::start().await;
    let mut work = cluster.shell(1, "");
    work.spec.pull = ImagePull::IfMissing;
    let nobody = ReservedPort::new().unwrap().leak();
    let table = [
        (format!("{}/things/none:2", registry.address), FaultClass::Permanent, "does not exist"),
        (format!("{nobody}/things:1"), FaultClass::Transient, "cannot reach the registry of image"),
        ("UPPER:1".to_owned(), FaultClass::Permanent, "invalid image reference"),
    ];
    for (image, class, text) in table {
        work.spec.image = Some(image);
        let fault = soon("the pull", runtime.pull(&work)).await.unwrap_err();
        assert_eq!(fault.class, class, "{fault}");
        assert!(fault.message.contains(text), "{fault}");
    }
}

#[tokio::test]
async fn an_engine_that_does_not_answer_is_unavailable() {
    let config = DockerConfig { socket: Some("/no/such/docker.sock".into()), ..DockerConfig::default() };
    let runtime = DockerRuntime::new(config, Clock::system());
    let work = crate::support::shell(1, "true");
    for fault in [
        runtime.probe().await.unwrap_err(),
        runtime.inspect(&work.unit).await.unwrap_err(),
        runtime.pull(&work).await.unwrap_err(),
        runtime.start(&work).await.unwrap_err(),
    ] {
        assert_eq!(fault.class, FaultClass::Unavailable);
        assert!(fault.message.starts_with("the Docker engine is unreachable: "), "{fault}");
    }
}
