//! A client that writes through the leader and records every call. A call keeps its request id across retries.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_base::{Clock, RequestId, RequestIds, Rng};
use quorate_client::{ClientError, Options};
use quorate_wire::api::JobSpec;

use crate::check::calls::{Op, Outcome};
use crate::harness::clients::api::{self, Api, Refused};
use crate::harness::history::{End, History, PendingCall};

/// Deadline of a call, including retries.
const CALL: Duration = Duration::from_secs(20);
/// Deadline of a write that is sent to one manager, once.
const TRY: Duration = Duration::from_secs(5);

/// A write that clients send, once or again.
#[derive(Clone, Debug)]
pub enum Write {
    /// Create a job that does not exist yet.
    Create(Box<JobSpec>),
    /// Stop and purge a job.
    Delete {
        /// The job's namespace.
        namespace: String,
        /// Its name.
        name: String,
    },
}

impl Write {
    const fn op(&self) -> Op {
        match self {
            Self::Create(_) => Op::Create,
            Self::Delete { .. } => Op::Delete,
        }
    }

    fn key(&self) -> &str {
        match self {
            Self::Create(spec) => &spec.name,
            Self::Delete { name, .. } => name,
        }
    }
}

/// Whether a write is sent a second time under the same request id, to another manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resend {
    /// No duplicate; the client crate still retries by itself.
    Never,
    /// While the first is in flight.
    Meanwhile,
    /// After the first is acknowledged or ends with an unknown outcome.
    Afterwards,
}

impl Resend {
    pub(super) fn draw(rng: &mut Rng, share: f64) -> Self {
        match (rng.chance(share), rng.chance(0.5)) {
            (false, _) => Self::Never,
            (true, false) => Self::Meanwhile,
            (true, true) => Self::Afterwards,
        }
    }
}

/// A leader-aware client that records every call.
#[derive(Clone)]
pub struct Client {
    name: String,
    client: quorate_client::Client,
    managers: Vec<Api>,
    history: Arc<History>,
    ids: Arc<RequestIds>,
}

impl Client {
    /// A client of these managers.
    ///
    /// # Errors
    /// An address is invalid.
    pub fn new(
        name: &str,
        managers: &[Api],
        rng: Rng,
        history: &Arc<History>,
        ids: &Arc<RequestIds>,
    ) -> Result<Self> {
        let security = managers.first().context("no managers")?.credentials.security.clone();
        let options = Options { deadline: CALL, security, ..Options::default() };
        Self::with(name, managers, options, rng, history, ids)
    }

    /// Like [`Client::new`], with custom options.
    ///
    /// # Errors
    /// As [`Client::new`].
    pub fn with(
        name: &str,
        managers: &[Api],
        options: Options,
        rng: Rng,
        history: &Arc<History>,
        ids: &Arc<RequestIds>,
    ) -> Result<Self> {
        let addresses: Vec<String> = managers.iter().map(|api| api.address.clone()).collect();
        let mut client = quorate_client::Client::with(&addresses, options, Clock::system(), rng)?;
        if let Some(token) = managers.first().and_then(|api| api.credentials.token.as_ref()) {
            client = client.with_token(token)?;
        }
        // Separate connections, so that another client's call cannot reconnect a dead one.
        let managers = managers.iter().map(Api::again).collect::<Result<_>>()?;
        let history = Arc::clone(history);
        let ids = Arc::clone(ids);
        Ok(Self { name: name.to_owned(), client, managers, history, ids })
    }

    /// Writes under a new request id and returns the combined outcome of all attempts.
    pub async fn write(&self, write: &Write, again: Resend, rng: &mut Rng) -> Outcome {
        let id = self.ids.generate();
        match again {
            Resend::Never => self.send(write, &id).await.outcome,
            Resend::Meanwhile => {
                let (first, second) =
                    tokio::join!(self.send(write, &id), self.send_to(self.another(None, rng), write, &id));
                first.outcome.with(second)
            }
            Resend::Afterwards => {
                let first = self.send(write, &id).await;
                if first.outcome == Outcome::Fail {
                    return first.outcome;
                }
                let other = self.another(first.manager.as_deref(), rng);
                first.outcome.with(self.send_to(other, write, &id).await)
            }
        }
    }

    /// A linearizable read of a job.
    ///
    /// # Errors
    /// The call fails.
    pub async fn read(&self, namespace: &str, name: &str) -> Result<(), ClientError> {
        self.client.get_job(api::get_request(namespace, name)).await.map(drop)
    }

    /// A manager that is not the named one.
    fn another(&self, not: Option<&str>, rng: &mut Rng) -> Option<&Api> {
        let others: Vec<&Api> = self.managers.iter().filter(|api| Some(api.name.as_str()) != not).collect();
        rng.pick(&others).copied()
    }

    /// Sends it through the client crate, which finds the leader and retries.
    async fn send(&self, write: &Write, id: &RequestId) -> End {
        let begun = PendingCall::now(&self.history, &self.name, write.op(), write.key(), id.clone());
        let response = match write {
            Write::Create(spec) => {
                let request = api::create_request((**spec).clone(), id);
                self.client.apply_job(request).await.map(|response| (response.revision, response.meta))
            }
            Write::Delete { namespace, name } => {
                let request = api::delete_request(namespace, name, id);
                self.client.delete_job(request).await.map(|response| (response.revision, response.meta))
            }
        };
        let end = match response {
            Ok((revision, meta)) => End::acknowledged(revision, meta.unwrap_or_default().manager),
            Err(error) => {
                let Refused { outcome, error } = judge(&error);
                End { outcome, revision: None, manager: None, error: Some(error) }
            }
        };
        begun.end(&self.history, end.clone());
        end
    }

    /// Sends it to one manager, once.
    async fn send_to(&self, manager: Option<&Api>, write: &Write, id: &RequestId) -> Outcome {
        let Some(manager) = manager else { return Outcome::Fail };
        let begun = PendingCall::now(&self.history, &self.name, write.op(), write.key(), id.clone());
        let response = match write {
            Write::Create(spec) => manager.create((**spec).clone(), id, TRY).await,
            Write::Delete { namespace, name } => manager.delete(namespace, name, id, TRY).await,
        };
        let end = End::of(manager, &response);
        let outcome = end.outcome;
        begun.end(&self.history, end);
        outcome
    }
}

/// Classifies a client error. If the client claims that the write had no effect, the checker verifies that.
fn judge(error: &ClientError) -> Refused {
    match error {
        ClientError::Api { error, .. } => Refused::by(error),
        ClientError::Deadline { outcome_unknown: false, .. }
        | ClientError::Unreachable { .. }
        | ClientError::Address(_)
        | ClientError::NoManagers
        | ClientError::RequestId(_) => Refused { outcome: Outcome::Fail, error: summary(error) },
        ClientError::Deadline { .. } | ClientError::Foreign { .. } => {
            Refused { outcome: Outcome::Unknown, error: summary(error) }
        }
    }
}

fn summary(error: &ClientError) -> String {
    let tries: Vec<String> = error.tries().iter().map(ToString::to_string).collect();
    format!("{error} [{}]", tries.join("; "))
}
