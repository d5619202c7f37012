//! Pulls from a real registry with TLS and a password. The engine accepts a self-signed certificate on loopback.

use std::path::Path;
use std::process::Stdio;

use quorate_model::TaskState;
use quorate_runtime::secrets::RegistrySecret;
use quorate_wire::common;
use serde_json::json;
use tokio::process::{Child, Command};

use super::images::{pulled, with_logins};
use super::*;
use crate::support::manager::{Manager, assignment, desired};

/// In standard base64 this has `+` and `/` at any offset.
const PASSWORD: &str = "a~~~???:cdef";

async fn shell(dir: &Path, script: &str) {
    let output = Command::new("sh").args(["-ec", script]).current_dir(dir).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
}

fn logins(address: &str, password: &str) -> String {
    json!({"auths": {address: {"username": "ann", "password": password}}}).to_string()
}

/// Starts a registry and moves a new `image` into it.
async fn serve(dir: &Path, address: &str, image: &str) -> Child {
    let key = "-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -keyout key";
    shell(
        dir,
        &format!(
            "openssl req -x509 {key} -subj /CN=registry -out cert; htpasswd -cbB users ann '{PASSWORD}'"
        ),
    )
    .await;
    let config = json!({
        "version": "0.1",
        "storage": {"filesystem": {"rootdirectory": dir.join("blobs")}},
        "http": {"addr": address, "tls": {"certificate": "cert", "key": "key"}},
        "auth": {"htpasswd": {"realm": "test", "path": "users"}},
    });
    std::fs::write(dir.join("registry.yml"), format!("{config:#}")).unwrap();
    let mut command = Command::new("docker-registry");
    command.args(["serve", "registry.yml"]).current_dir(dir).stdout(Stdio::null()).stderr(Stdio::null());
    let registry = command.kill_on_drop(true).spawn().expect("no docker-registry: `make test` installs it");
    until("the registry", || std::net::TcpStream::connect(address).ok()).await;
    std::fs::write(dir.join("config.json"), logins(address, PASSWORD)).unwrap();
    shell(
        dir,
        &format!("tar -c cert | docker import - {image}; docker --config . push {image}; docker rmi {image}"),
    )
    .await;
    registry
}

#[tokio::test]
async fn a_password_works_from_a_file_a_secret_and_a_helper() {
    let cluster = Cluster::new();
    let dir = tempfile::tempdir().unwrap();
    let address = ReservedPort::new().unwrap().leak().to_string();
    let file = dir.path().join("config.json");
    let image = format!("{address}/acme/app:1");
    let _registry = serve(dir.path(), &address, &image).await;
    let mut work = pulled(&cluster, &image);

    let runtime = with_logins(&file, &logins(&address, PASSWORD));
    let digest = runtime.resolve(&image, true).await.unwrap();
    runtime.pull(&work).await.unwrap();
    assert_eq!(runtime.resolve(&image, false).await.unwrap(), digest);

    let runtime = with_logins(&file, &logins(&address, "wrong"));
    assert!(runtime.pull(&work).await.unwrap_err().message.contains("requires a valid login"));
    work.secrets.registry = RegistrySecret::new(format!("ann:{PASSWORD}").as_bytes());
    runtime.pull(&work).await.unwrap();
    let order = quorate_wire::agent::ResolveOrder {
        login_at: String::new(),
        image: image.clone(),
        fresh: true,
        registry_secret: format!("ann:{PASSWORD}").into(),
        platforms: true,
    };
    let found = runtime.look_up(&order).await.unwrap();
    // The containerd store has pushed an OCI manifest without an index, and the engine tells no platform for that.
    let has_containerd_store = docker(&["info", "--format", "{{.DriverStatus}}"]).contains("containerd");
    assert_eq!((&found.digest, found.platforms.len()), (&digest, usize::from(!has_containerd_store)));
    docker(&["rmi", &image]);

    // An agent process finds its user's configuration, and the helper on its PATH.
    let login = json!({"Username": "ann", "Secret": PASSWORD});
    let helper = format!("#!/bin/sh\nread -r server\n[ \"$server\" = {address} ] && echo '{login}'\n");
    std::fs::write(dir.path().join("docker-credential-test"), helper).unwrap();
    std::fs::write(&file, json!({"credHelpers": {address: "test"}}).to_string()).unwrap();
    shell(dir.path(), "chmod +x docker-credential-test; mkdir .docker; mv config.json .docker").await;
    let manager = Manager::start().await;
    let mut agent = Command::new(crate::support::shim().program);
    agent.arg("agent").arg(dir.path().join("data")).arg(&manager.address).env_remove("DOCKER_CONFIG");
    let _agent = agent.env("HOME", dir.path()).env("PATH", dir.path()).kill_on_drop(true).spawn().unwrap();
    let mut conn = super::health::welcomed(&manager, &cluster).await;
    let spec = common::ContainerSpec {
        image: image.clone(),
        command: vec!["/cert".to_owned()],
        ..Default::default()
    };
    conn.complete(vec![desired(assignment(1, spec), TaskState::Ready)]).await;
    let ready = u32::from(TaskState::Ready.number());
    let status = conn.status(1, |status| status.state >= ready).await;
    assert_eq!(status.state, ready, "{status:?}");
    drop(cluster);
    docker(&["rmi", &image]);
}
