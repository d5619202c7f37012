//! The common interface through which Quorate and etcd are benchmarked and given the same faults.

pub mod pair;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use prost::Message as _;
use prost::bytes::Bytes;
use quorate_base::time::Mono;
use quorate_base::{Clock, RequestIds, TaskGroup};
use quorate_wire::api::{JobSpec, ObjectKind, WatchRequest};
use quorate_wire::status::{ApiError, Reason};
use tonic::Streaming;
use tonic::transport::Endpoint;

use crate::harness::clients::api::{Ack, Api};
use crate::harness::clients::etcd::{Etcd, Watching};
use crate::harness::cluster::Cluster;
use crate::harness::cluster::etcd::EtcdCluster;
use crate::harness::faults::disk::Disk;
use crate::harness::runtime::{TaskRuntime, idle_service};
use crate::harness::system::machine;
use crate::harness::system::process::Process;
use crate::harness::term::Note;
use crate::harness::workload::probe::Writes;
use crate::harness::workload::run::Run;

/// Bytes of what one write stores: a job's specification, a key's value.
pub const PAYLOAD: usize = 256;
/// Timeout of one call.
pub const TRY: Duration = Duration::from_secs(10);
/// Flow-control window of a narrow connection, in bytes.
const NARROW: u32 = 4 << 10;
/// Timeout for recovery after a fault.
const LIMIT: Duration = Duration::from_secs(60);

/// Read consistency.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// It reflects every write that was acknowledged before it.
    Linearizable,
    /// What the asked member has applied.
    Stale,
}

/// A connection to one member. Keys are `SCOPE/NAME`: a job in a namespace, a key below a prefix.
pub trait Member: Writes {
    /// The watch stream.
    type Events: Events;

    /// Another connection to the same member.
    ///
    /// # Errors
    /// The address is invalid.
    fn again(&self) -> Result<Self>;

    /// A connection with a minimal flow-control window.
    ///
    /// # Errors
    /// The address is invalid.
    fn narrow(&self) -> Result<Self>;

    /// The member's current term.
    fn term(&self) -> impl Future<Output = Result<u64, String>> + Send;

    /// Writes a new key, and retries after the delay that an overloaded member asks for. False if it is still refused at
    /// `end`.
    fn write_patiently(&self, key: &str, end: Mono) -> impl Future<Output = Result<bool, String>> + Send;

    /// Reads a key that exists.
    fn read(&self, key: &str, freshness: Freshness) -> impl Future<Output = Result<(), String>> + Send;

    /// Watches all keys of a scope that is empty.
    fn watch(&self, scope: &str) -> impl Future<Output = Result<Self::Events, String>> + Send;
}

/// A watch.
pub trait Events: Send + 'static {
    /// The next message.
    fn next(&mut self) -> impl Future<Output = Result<WatchMessage, String>> + Send;
}

/// One message of a watch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchMessage {
    /// The watch is established: all later writes are reported.
    pub on: bool,
    /// Names that were written.
    pub names: Vec<String>,
    /// Bytes of the message.
    pub bytes: usize,
}

/// A cluster under measurement.
pub trait Target {
    /// Its members' connections.
    type Member: Member;

    /// The system's name and relevant settings.
    fn title(&self) -> String;

    /// A connection to each member, in the order of [`Target::process`].
    fn members(&self) -> Vec<Self::Member>;

    /// Waits until all running members follow one leader, and returns its index.
    fn leader(&mut self, note: &Note) -> impl Future<Output = Result<usize>>;

    /// A member's process.
    ///
    /// # Errors
    /// When there is no such member.
    fn process(&mut self, index: usize) -> Result<&mut Process>;

    /// The processes that run.
    fn pids(&self) -> Vec<u32>;

    /// Gives each member a disk that can fail, before it starts for the first time.
    ///
    /// # Errors
    /// The disks cannot be mounted.
    fn mount(&mut self) -> Result<()>;

    /// These disks, in the order of [`Target::process`].
    fn disks(&self) -> &[Disk];
}

/// Our managers.
#[derive(Debug)]
pub struct Ours {
    /// Their processes.
    pub cluster: Cluster,
    /// Generator of request ids.
    pub ids: Arc<RequestIds>,
    /// The clients' task group.
    pub group: TaskGroup,
    /// The version that the executable reports.
    pub version: String,
}

impl Ours {
    /// Takes over a cluster, running or not.
    ///
    /// # Errors
    /// The history cannot be created, or the executable cannot be run.
    pub fn new(cluster: Cluster) -> Result<Self> {
        let Run { ids, group, .. } = Run::begin(&cluster)?;
        let version = machine::version(&cluster.plan.quorate)?;
        Ok(Self { cluster, ids, group, version })
    }
}

impl Target for Ours {
    type Member = Manager;

    fn title(&self) -> String {
        format!("{}, all defaults", self.version)
    }

    fn members(&self) -> Vec<Manager> {
        self.cluster.apis().into_iter().map(|api| Manager { api, ids: Arc::clone(&self.ids) }).collect()
    }

    async fn leader(&mut self, note: &Note) -> Result<usize> {
        Ok(self.cluster.ready(LIMIT, note).await?.index)
    }

    fn process(&mut self, index: usize) -> Result<&mut Process> {
        Ok(&mut self.cluster.managers.get_mut(index).context("no such manager")?.process)
    }

    fn pids(&self) -> Vec<u32> {
        self.cluster.managers.iter().filter_map(|manager| manager.process.pid()).collect()
    }

    fn mount(&mut self) -> Result<()> {
        self.cluster.mount_disks()
    }

    fn disks(&self) -> &[Disk] {
        &self.cluster.disks
    }
}

/// A connection to one of our managers.
#[derive(Clone, Debug)]
pub struct Manager {
    api: Api,
    ids: Arc<RequestIds>,
}

impl Writes for Manager {
    type Ack = Ack;

    fn name(&self) -> &str {
        &self.api.name
    }

    async fn write(&self, key: &str, deadline: Duration) -> Result<Ack, String> {
        let response = self.api.create(job(key), &self.ids.generate(), deadline).await;
        response.map_err(|refused| refused.error)
    }
}

impl Member for Manager {
    type Events = Streaming<Bytes>;

    async fn write_patiently(&self, key: &str, end: Mono) -> Result<bool, String> {
        let clock = Clock::system();
        let id = self.ids.generate();
        loop {
            let attempt = tokio::time::timeout(TRY, Box::pin(self.api.try_create(job(key), &id, TRY))).await;
            let response = attempt.map_err(|_| format!("no response within {} ms", TRY.as_millis()))?;
            let Err(status) = response else { return Ok(true) };
            let error = ApiError::from_status(&status);
            let Some(delay) = error.retry_after.filter(|_| error.reason == Reason::Overloaded) else {
                return Err(format!("{}: {}", error.reason, error.message));
            };
            let retry_at = clock.monotonic().saturating_add(delay);
            clock.sleep_until(retry_at.min(end)).await;
            if retry_at >= end {
                return Ok(false);
            }
        }
    }

    fn again(&self) -> Result<Self> {
        Ok(Self { api: self.api.again()?, ids: Arc::clone(&self.ids) })
    }

    fn narrow(&self) -> Result<Self> {
        let api = Api::through(&self.api.name, &self.api.address, &self.api.credentials, narrow_window)?;
        Ok(Self { api, ids: Arc::clone(&self.ids) })
    }

    async fn term(&self) -> Result<u64, String> {
        self.api.status().await.map(|seen| seen.term).map_err(|error| format!("{error:#}"))
    }

    async fn read(&self, key: &str, freshness: Freshness) -> Result<(), String> {
        let (namespace, name) = split(key);
        let read = match freshness {
            Freshness::Linearizable => self.api.job(namespace, name).await,
            Freshness::Stale => self.api.stale_job(namespace, name).await,
        };
        read.map(drop).map_err(|error| format!("{error:#}"))
    }

    async fn watch(&self, scope: &str) -> Result<Self::Events, String> {
        let kinds = vec![ObjectKind::Job.into()];
        let request = WatchRequest { kinds, namespace: scope.to_owned(), ..WatchRequest::default() };
        Box::pin(self.api.watch_encoded(&request)).await.map_err(|status| status.message().to_owned())
    }
}

/// A partially decoded message. This is fair, as etcd's clients also decode only the key.
#[derive(Clone, PartialEq, prost::Message)]
struct PartialResponse {
    #[prost(message, repeated, tag = "2")]
    changes: Vec<PartialChange>,
    #[prost(bool, tag = "4")]
    snapshot: bool,
    #[prost(bool, tag = "5")]
    bookmark: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct PartialChange {
    #[prost(message, optional, tag = "10")]
    job: Option<PartialJob>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct PartialJob {
    #[prost(string, tag = "2")]
    name: String,
}

impl Events for Streaming<Bytes> {
    async fn next(&mut self) -> Result<WatchMessage, String> {
        let message = self.message().await.map_err(|status| status.message().to_owned())?;
        let message = message.ok_or("the stream ended")?;
        let bytes = message.len();
        let heard = PartialResponse::decode(message).map_err(|error| error.to_string())?;
        let jobs = heard.changes.into_iter().filter_map(|change| change.job);
        let names = if heard.snapshot { Vec::new() } else { jobs.map(|job| job.name).collect() };
        // The scope was empty: changes follow the first bookmark.
        Ok(WatchMessage { on: heard.bookmark, names, bytes })
    }
}

/// The smallest job that can be written, padded by an environment variable: no tasks follow from it.
fn job(key: &str) -> JobSpec {
    let (namespace, name) = split(key);
    let mut spec = idle_service(namespace, name, TaskRuntime::Fake, 0);
    let padded = |spec: &mut JobSpec, pad: usize| {
        if let Some(container) = spec.containers.get_mut("main") {
            container.env.insert("PAD".to_owned(), "x".repeat(pad));
        }
        spec.encoded_len()
    };
    let bare = padded(&mut spec, 0);
    let mut pad = PAYLOAD.saturating_sub(bare);
    // Lengths are written in one byte or two.
    while pad > 0 && padded(&mut spec, pad) > PAYLOAD {
        pad -= 1;
    }
    spec
}

/// Sets flow-control windows so small that a stalled reader causes backpressure at once.
fn narrow_window(endpoint: Endpoint) -> Endpoint {
    endpoint.initial_stream_window_size(NARROW)
}

fn split(key: &str) -> (&str, &str) {
    key.split_once('/').unwrap_or(("default", key))
}

impl Target for EtcdCluster {
    type Member = EtcdMember;

    fn title(&self) -> String {
        format!("etcd {}, {}", self.version, self.timing.summary())
    }

    fn members(&self) -> Vec<EtcdMember> {
        let member = |api: &Etcd| EtcdMember { api: api.clone(), bytes: PAYLOAD };
        self.members.iter().map(|own| member(&own.api)).collect()
    }

    async fn leader(&mut self, note: &Note) -> Result<usize> {
        Ok(self.ready(LIMIT, note).await?.0)
    }

    fn process(&mut self, index: usize) -> Result<&mut Process> {
        Ok(&mut self.members.get_mut(index).context("no such member")?.process)
    }

    fn pids(&self) -> Vec<u32> {
        self.members.iter().filter_map(|member| member.process.pid()).collect()
    }

    fn mount(&mut self) -> Result<()> {
        self.disks = self.members.iter().map(|member| Disk::mount(&member.data)).collect::<Result<_>>()?;
        Ok(())
    }

    fn disks(&self) -> &[Disk] {
        &self.disks
    }
}

/// A connection to one member of etcd.
#[derive(Clone, Debug)]
pub struct EtcdMember {
    api: Etcd,
    /// Bytes of a value.
    pub bytes: usize,
}

impl Writes for EtcdMember {
    type Ack = i64;

    fn name(&self) -> &str {
        &self.api.name
    }

    async fn write(&self, key: &str, deadline: Duration) -> Result<i64, String> {
        let written = self.api.put(key, vec![b'x'; self.bytes], deadline).await;
        written.map_err(|status| status.message().to_owned())
    }
}

impl Member for EtcdMember {
    type Events = Watching;

    async fn write_patiently(&self, key: &str, _end: Mono) -> Result<bool, String> {
        self.write(key, TRY).await.map(|_| true)
    }

    fn again(&self) -> Result<Self> {
        Ok(Self { api: Etcd::new(&self.api.name, &self.api.address)?, bytes: self.bytes })
    }

    fn narrow(&self) -> Result<Self> {
        let api = Etcd::through(&self.api.name, &self.api.address, narrow_window)?;
        Ok(Self { api, bytes: self.bytes })
    }

    async fn term(&self) -> Result<u64, String> {
        self.api.status().await.map(|seen| seen.term).map_err(|error| format!("{error:#}"))
    }

    async fn read(&self, key: &str, freshness: Freshness) -> Result<(), String> {
        let read = self.api.get(key, freshness == Freshness::Stale).await;
        let found = read.map_err(|status| status.message().to_owned())?;
        found.map(drop).ok_or_else(|| format!("there is no key {key}"))
    }

    async fn watch(&self, scope: &str) -> Result<Watching, String> {
        let opened = Box::pin(self.api.watch(&format!("{scope}/"))).await;
        opened.map_err(|status| status.message().to_owned())
    }
}

impl Events for Watching {
    async fn next(&mut self) -> Result<WatchMessage, String> {
        let message = self.message().await.map_err(|status| status.message().to_owned())?;
        let keys = message.events.iter().filter_map(|event| event.kv.as_ref());
        let names = keys.map(|pair| split(&String::from_utf8_lossy(&pair.key)).1.to_owned()).collect();
        Ok(WatchMessage { on: message.created, names, bytes: message.encoded_len() })
    }
}

#[cfg(test)]
mod tests {
    use quorate_wire::api::{Change, ChangeKind, Job, WatchResponse, change::Object};

    use super::*;

    #[test]
    fn what_counts_of_a_message_is_where_it_is_looked_for() {
        let job = Object::Job(Job { namespace: "n".into(), name: "w-1".into(), ..Job::default() });
        let change = Change { kind: ChangeKind::Created.into(), object: Some(job) };
        let message = WatchResponse { changes: vec![change], bookmark: true, ..WatchResponse::default() };
        let heard = PartialResponse::decode(message.encode_to_vec().as_slice()).unwrap();
        assert_eq!(heard.changes[0].job.as_ref().map(|job| job.name.as_str()), Some("w-1"));
        assert!(heard.bookmark && !heard.snapshot);
    }

    #[test]
    fn a_job_is_padded_to_the_payload() {
        for name in ["w", "w-1", "w-1000-999-123456"] {
            let bytes = job(&format!("writes/{name}")).encoded_len();
            assert!((PAYLOAD - 1..=PAYLOAD).contains(&bytes), "{name}: {bytes}");
        }
    }
}
