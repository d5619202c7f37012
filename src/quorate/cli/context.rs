//! Execution context of a client command: the API client, global options and printer.

use std::sync::Mutex;
use std::time::Duration;

use quorate_base::sync::lock;
use quorate_base::time::format_duration;
use quorate_base::{Clock, Timestamp};
use quorate_client::{Client, Options};
use quorate_model::{Name, TraceContext};
use quorate_pki::Security;
use quorate_wire::api::GetNetworkSettingsRequest;
use quorate_wire::common::{self, duration};
use serde::Serialize;

use super::connection;
use super::contexts_file::{Contexts, Saved};
use super::failure::Failure;
use super::global::{Consistency, Global};
use super::output::Output;
use super::print::{Printer, print};
use crate::cli::exit;
use crate::render::network::GatewayPorts;

/// Default timeout of commands that wait for tasks.
const DEFAULT_WAIT: Duration = Duration::from_secs(300);

/// Extra time that lets a single call report its own, more detailed timeout error.
const TIMEOUT_SLACK: Duration = Duration::from_millis(500);

pub(crate) struct Context {
    pub(crate) client: Client,
    pub(crate) security: Security,
    pub(crate) global: Global,
    /// The namespace selected by flag, environment or saved context.
    pub(crate) namespace: Option<Name>,
    pub(crate) clock: Clock,
    pub(crate) printer: Printer,
    /// The saved context to refresh after the command.
    pub(super) refreshed: Option<(String, Saved)>,
    /// Session token of the last response, which keeps reads monotonic.
    session: Mutex<String>,
}

/// A fully qualified job name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct JobKey {
    /// Namespace.
    pub(crate) namespace: String,
    /// Name.
    pub(crate) name: String,
}

impl Context {
    /// Creates a context whose calls are part of `trace`. Must be called within a runtime.
    pub(crate) fn new(global: Global, trace: Option<TraceContext>) -> Result<Self, Failure> {
        check_consistency(&global)?;
        let (context, saved) = connection::resolve(&global)?;
        let connected = Self::connect(global, &saved, trace)?;
        Ok(Self { refreshed: context.zip(saved.refresh.then_some(saved)), ..connected })
    }

    /// Like [`Self::new`], with exactly these connection settings.
    pub(crate) fn connect(
        global: Global,
        saved: &Saved,
        trace: Option<TraceContext>,
    ) -> Result<Self, Failure> {
        let defaults = Options::default();
        let deadline = global.timeout.unwrap_or(defaults.deadline);
        let options = Options { deadline, trace, learns: !global.balanced, ..defaults };
        let security = connection::security(saved)?;
        let client = connection::client(saved, options)?;
        let namespace = saved.namespace.as_deref().map(|text| name("--namespace", text)).transpose()?;
        let printer = Printer::new(&global);
        Ok(Self {
            client,
            security,
            global,
            namespace,
            refreshed: None,
            clock: Clock::system(),
            printer,
            session: Mutex::default(),
        })
    }

    /// The same connection, with another namespace.
    pub(crate) fn in_namespace(&self, namespace: Option<Name>) -> Self {
        Self {
            client: self.client.clone(),
            security: self.security.clone(),
            global: self.global.clone(),
            namespace,
            refreshed: None,
            clock: self.clock.clone(),
            printer: Printer::new(&self.global),
            session: Mutex::new(lock(&self.session).clone()),
        }
    }

    /// Read options for the selected consistency level.
    pub(crate) fn read(&self) -> Option<common::ReadOptions> {
        let consistency = match self.global.consistency {
            Consistency::Linearizable => common::Consistency::Linearizable,
            Consistency::Stale => common::Consistency::Stale,
            Consistency::Bounded => common::Consistency::Bounded,
        };
        Some(common::ReadOptions {
            consistency: consistency.into(),
            min_revision: self.global.min_revision.unwrap_or(0),
            max_staleness: self.global.max_staleness.map(duration),
            session_token: lock(&self.session).clone(),
        })
    }

    /// Records a response so that later reads are at least as recent.
    pub(crate) fn observe(&self, meta: Option<&common::ResponseMeta>) {
        if let Some(meta) = meta.filter(|meta| !meta.session_token.is_empty()) {
            lock(&self.session).clone_from(&meta.session_token);
        }
    }

    /// Parses `NAME` or `NAMESPACE/NAME`.
    pub(crate) fn job(&self, text: &str) -> Result<JobKey, Failure> {
        job_key(text, self.namespace.as_ref())
    }

    /// Qualifies `JOB[SLOT]` with the namespace. Task IDs are returned unchanged.
    pub(crate) fn task(&self, text: &str) -> Result<String, Failure> {
        let Some((job, slot)) = text.split_once('[') else { return Ok(text.to_owned()) };
        let JobKey { namespace, name } = self.job(job)?;
        Ok(format!("{namespace}/{name}[{slot}"))
    }

    /// The namespace filter for lists; empty means all namespaces.
    pub(crate) fn listed_namespace(&self) -> String {
        self.namespace.as_ref().map(ToString::to_string).unwrap_or_default()
    }

    /// Returns `--request-id`, which is only valid for a command that makes one write.
    pub(crate) fn request_id(&self, writes: usize) -> Result<String, Failure> {
        match &self.global.request_id {
            Some(_) if writes > 1 => {
                let message = format!(
                    "--request-id identifies one write, but this command makes {writes}: run them separately"
                );
                Err(Failure::new(exit::USAGE, message))
            }
            given => Ok(given.clone().unwrap_or_default()),
        }
    }

    /// How long to wait for convergence.
    pub(crate) fn wait_timeout(&self) -> Duration {
        self.global.timeout.unwrap_or(DEFAULT_WAIT)
    }

    /// Applies `--timeout` to `work`, which may make many calls.
    pub(crate) async fn within<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let Some(limit) = self.global.timeout else { return work.await };
        tokio::time::timeout(limit.saturating_add(TIMEOUT_SLACK), work).await.unwrap_or_else(|_| {
            let message = format!("no complete response within {}", format_duration(limit));
            Err(Failure::new(exit::UNAVAILABLE, message).hint("increase --timeout, or narrow the query"))
        })
    }

    /// The ports that the URLs of routes need. They are the defaults if the caller may not read them.
    pub(crate) async fn gateway_ports(&self) -> GatewayPorts {
        let response =
            self.client.get_network_settings(GetNetworkSettingsRequest { read: self.read() }).await;
        let settings = response.ok().and_then(|response| response.settings).unwrap_or_default();
        GatewayPorts { http: settings.http_port, https: settings.https_port }
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.clock.now()
    }

    /// Whether a structured output format is selected.
    pub(crate) fn json(&self) -> bool {
        self.global.output().is_document()
    }

    /// Whether only names are printed.
    pub(crate) fn names_only(&self) -> bool {
        self.global.output() == Output::Name
    }

    /// Prints the result of a write in the selected format.
    pub(crate) fn written<T: Serialize>(
        &self,
        response: &T,
        name: &str,
        text: impl FnOnce() -> String,
    ) -> Result<(), Failure> {
        match () {
            () if self.json() => self.printer.document(response),
            () if self.names_only() => print(name),
            () => print(&text()),
        }
    }
}

/// Builds a client for completion, where the command line is only partly parsed.
pub(crate) fn quick_client(
    context: Option<&str>,
    given: &[String],
    deadline: Duration,
) -> Result<Client, Failure> {
    let mut saved = Contexts::load()?.choose(context)?;
    if !given.is_empty() {
        // Only the context's own CA proves that these addresses may see its token.
        saved.token.take_if(|_| saved.ca.is_none());
        saved.managers = given.to_vec();
        saved.node_dir = None;
    }
    connection::client(&saved, Options { deadline, ..Options::default() })
}

/// Validates the combination of consistency flags.
fn check_consistency(global: &Global) -> Result<(), Failure> {
    let bounded = global.min_revision.is_some() || global.max_staleness.is_some();
    if global.consistency == Consistency::Bounded && !bounded {
        let message = "--consistency bounded needs --min-revision or --max-staleness";
        return Err(Failure::new(exit::USAGE, message));
    }
    Ok(())
}

/// Stale reads.
pub(crate) fn stale() -> Option<common::ReadOptions> {
    Some(common::ReadOptions {
        consistency: common::Consistency::Stale.into(),
        ..common::ReadOptions::default()
    })
}

pub(crate) fn name(what: &str, text: &str) -> Result<Name, Failure> {
    Name::parse(what, text).map_err(|invalid| Failure::new(exit::INVALID, invalid.to_string()))
}

fn job_key(text: &str, namespace: Option<&Name>) -> Result<JobKey, Failure> {
    let (space, job) = match text.split_once('/') {
        Some((space, job)) => (name("namespace", space)?, job),
        None => (namespace.cloned().unwrap_or_else(Name::default_namespace), text),
    };
    if namespace.is_some_and(|asked| *asked != space) {
        let message = format!("{text} and --namespace contradict each other: specify the namespace once");
        return Err(Failure::new(exit::INVALID, message));
    }
    let job = name("job", job)?;
    Ok(JobKey { namespace: space.to_string(), name: job.to_string() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_are_named_with_or_without_their_namespace() {
        let shop: Name = "shop".parse().unwrap();
        let key = |namespace: &str, name: &str| JobKey { namespace: namespace.into(), name: name.into() };
        assert_eq!(job_key("web", None).unwrap(), key("default", "web"));
        assert_eq!(job_key("web", Some(&shop)).unwrap(), key("shop", "web"));
        assert_eq!(job_key("shop/web", Some(&shop)).unwrap(), key("shop", "web"));
        for bad in ["", "Web", "a/b/c", "/web", "dev/web"] {
            assert_eq!(job_key(bad, Some(&shop)).unwrap_err().exit, 5, "{bad}");
        }
    }
}
