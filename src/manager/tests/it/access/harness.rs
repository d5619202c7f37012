//! Calls by method name, with JSON messages and any credentials.

use std::{fs, path::Path};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use prost_types::FileDescriptorSet;
use quorate_methods::{METHODS, Method};
use quorate_wire::{
    json::Encoded,
    status::{ApiError, Reason},
};
use serde_json::{Value, json};
use tonic::{Request, Streaming, client::Grpc, transport::Channel};

use crate::{ca::cluster::SecureCluster, cluster::until, writes::service};

/// A connection and the headers of its calls.
#[derive(Clone)]
pub(super) struct Api {
    pub(super) channel: Channel,
    pub(super) headers: Vec<(&'static str, String)>,
}

impl Api {
    pub(super) fn admin(cluster: &SecureCluster, at: usize) -> Self {
        Self { channel: cluster.api(at, &cluster.admin), headers: Vec::new() }
    }

    /// Connects with a new token.
    pub(super) async fn user(cluster: &SecureCluster, at: usize, name: &str, policies: &[&str]) -> Self {
        let token = Self::admin(cluster, at).token(json!({"name": name, "policies": policies})).await;
        Self { channel: cluster.api(at, &cluster.anonymous()), headers: vec![token] }
    }

    /// Creates a token and returns its header.
    pub(super) async fn token(&self, request: Value) -> (&'static str, String) {
        (
            "authorization",
            format!("Bearer {}", self.ok("CreateToken", request).await["token"].as_str().unwrap()),
        )
    }

    pub(super) async fn open(&self, path: &str, message: Bytes) -> Result<Streaming<Bytes>, ApiError> {
        let mut grpc = Grpc::new(self.channel.clone());
        let mut request = Request::new(stream::iter([message]));
        for (name, value) in &self.headers {
            request.metadata_mut().insert(*name, value.parse().unwrap());
        }
        grpc.ready().await.unwrap();
        let opened = grpc.streaming(request, path.parse().unwrap(), Encoded).await;
        opened.map(tonic::Response::into_inner).map_err(|status| match std::error::Error::source(&status) {
            Some(transport) => ApiError::new(Reason::Unreachable, transport.to_string()),
            None => ApiError::from_status(&status),
        })
    }

    pub(super) async fn stream(&self, name: &str, request: Value) -> Result<Streaming<Bytes>, ApiError> {
        self.open(method(name).path, method(name).request(request.to_string().as_bytes()).unwrap()).await
    }

    /// The first response.
    pub(super) async fn call(&self, name: &str, request: Value) -> Result<Value, ApiError> {
        let first = self.stream(name, request).await?.next().await.unwrap();
        let first = first.map_err(|status| ApiError::from_status(&status))?;
        Ok(serde_json::from_slice(&method(name).response(&first).unwrap()).unwrap())
    }

    pub(super) async fn ok(&self, name: &str, request: Value) -> Value {
        self.call(name, request.clone()).await.unwrap_or_else(|error| panic!("{name} {request}: {error}"))
    }

    /// Expects a denial whose message contains `expected`.
    pub(super) async fn denied(&self, name: &str, request: Value, expected: &str) {
        let result = self.call(name, request.clone()).await;
        let fits =
            |error: &ApiError| error.reason == Reason::PermissionDenied && error.message.contains(expected);
        assert!(result.as_ref().is_err_and(fits), "{name} {request}: {result:?}");
    }

    /// Submits a job and returns the ID of its first task.
    pub(super) async fn run(&self, spec: &Value) -> Value {
        self.ok("ApplyJob", json!({"spec": spec})).await;
        let list = json!({"namespace": spec["namespace"], "job": spec["name"]});
        until("a task", async || self.ok("ListTasks", list.clone()).await["tasks"][0].get("id").cloned())
            .await
    }
}

pub(super) fn spec(namespace: &str, name: &str) -> Value {
    json!(quorate_wire::api::JobSpec { namespace: namespace.to_owned(), ..service(name, 1) })
}

pub(super) fn name_of(path: &str) -> &str {
    path.rsplit('/').next().unwrap()
}

fn method(name: &str) -> &'static Method {
    METHODS.iter().find(|method| name_of(method.path) == name).unwrap()
}

/// The descriptors of every package.
pub(super) fn descriptors() -> FileDescriptorSet {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../proto");
    let children = |directory| fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    protox::compile(children(root.join("quorate")).flat_map(children).flat_map(children), [&root]).unwrap()
}

/// The field names of a public method's request.
pub(super) fn fields<'a>(set: &'a FileDescriptorSet, method: &str) -> Vec<&'a str> {
    let files = set.file.iter().filter(|file| file.package() == "quorate.api.v1");
    let mut messages = files.flat_map(|file| &file.message_type);
    let request = messages.find(|message| message.name().strip_suffix("Request") == Some(method)).unwrap();
    request.field.iter().map(|field| field.name()).collect()
}
