//! The secrets and configs of tasks.
//!
//! Values are fetched when a task first needs them, and kept on a tmpfs until it ends. They therefore outlive the
//! agent's process, but not a reboot. After one, they come from a copy on disk if there is one, and else from a manager.

mod kept;
mod store;
mod vault;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use quorate_base::sync::lock;
use quorate_model::Name;
use quorate_pki::Security;
use quorate_runtime::secrets::RegistrySecret;
use quorate_runtime::{Fault, Unit, Work};
use quorate_wire::agent::secret_delivery_service_client::SecretDeliveryServiceClient;
use quorate_wire::agent::{FetchSecretsRequest, FetchSecretsResponse, Workload};
use tokio::sync::{Semaphore, watch};

use crate::config::{AgentConfig, Storage};
use crate::leader::{Route, SessionState};
pub(crate) use kept::Kept;
use store::Store;
pub(crate) use store::TaskSecrets;
pub use store::release_node;

/// The time limit of one attempt, including the wait for a session.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of concurrent fetches, each of which has a connection.
const MAX_FETCHES: usize = 8;
/// How many of them one namespace may have.
const MAX_NAMESPACE_FETCHES: usize = 4;
/// Enough for the maximum number of values of the maximum size.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// Fetches and keeps the values of this node's tasks.
#[derive(Debug)]
pub(crate) struct Secrets {
    store: Store,
    kept: Kept,
    security: Security,
    agent_id: String,
    session: OnceLock<watch::Receiver<SessionState>>,
    fetches: Semaphore,
    namespace_fetches: Mutex<BTreeMap<Name, Arc<Semaphore>>>,
}

impl Secrets {
    pub(crate) fn new(config: &AgentConfig, agent_id: &str) -> Self {
        Self {
            store: Store::new(config.secrets_dir.as_deref()),
            kept: match &config.storage {
                Storage::Directory(dir) => Kept::open(dir, config.keep_secrets),
                Storage::Memory => Kept::default(),
            },
            security: config.security.clone(),
            agent_id: agent_id.to_owned(),
            session: OnceLock::new(),
            fetches: Semaphore::new(MAX_FETCHES),
            namespace_fetches: Mutex::default(),
        }
    }

    /// Fetches from the manager of this session from now on.
    pub(crate) fn follow(&self, session: watch::Receiver<SessionState>) {
        let _already = self.session.set(session);
    }

    /// Fills in `work.secrets`, fetching the values if the node does not have them. Cancel safe.
    pub(crate) async fn prepare(&self, work: &mut Work) -> Result<(), Fault> {
        if work.spec.references().next().is_none() {
            return Ok(());
        }
        if !self.store.contains(&work.unit)? {
            let values = match Box::pin(self.kept.load_any(&work.unit, &work.spec)).await {
                Some(values) => values,
                None => Box::pin(self.fetch_and_keep(work)).await?,
            };
            self.store.write(&work.unit, &work.spec, &values)?;
        }
        work.secrets = self.store.read(&work.unit, &work.spec)?;
        Ok(())
    }

    /// After [`Self::prepare`], adds the registry credentials if the values came from a copy without them.
    pub(crate) async fn prepare_pull(&self, work: &mut Work) -> Result<(), Fault> {
        let Some(key) = work.spec.registry_secret().map(|reference| reference.key()) else { return Ok(()) };
        if !self.store.has_registry(&work.unit) {
            let fetched = Box::pin(self.fetch_and_keep(work)).await?;
            work.secrets.registry = fetched.values.get(&key).and_then(|value| RegistrySecret::new(value));
        }
        Ok(())
    }

    /// Checks that the node can get and store the values of a container that does not exist yet. It keeps nothing.
    pub(crate) async fn check(&self, work: &Work) -> Result<(), Fault> {
        if work.spec.references().next().is_none() {
            return Ok(());
        }
        self.store.contains(&work.unit)?;
        let fetched = Box::pin(self.fetch(&work.unit)).await;
        let values =
            fetched.map_err(|why| Fault::transient(format!("cannot get secrets and configs: {why}")))?;
        self.store.write(&work.unit, &work.spec, &values)?;
        self.store.remove(&work.unit);
        Ok(())
    }

    /// Returns whether the container had an intact copy, and otherwise tries to make one.
    ///
    /// The values come from a manager, because a process task can replace its files on the tmpfs.
    pub(crate) async fn backfill(&self, work: &Work) -> bool {
        let is_intact = self.kept.load(&work.unit, &work.spec).await.is_some();
        if !is_intact && let Err(fault) = Box::pin(self.fetch_and_keep(work)).await {
            tracing::debug!(unit = %work.unit, %fault, "cannot keep a copy yet");
        }
        is_intact
    }

    /// Where the secrets of all containers of a task are. They share their network, and so can see each other's responses.
    pub(crate) fn of_task(&self, unit: &Unit, workload: &Workload) -> TaskSecrets {
        let containers = workload.spec.containers.iter();
        self.store.secrets_of(containers.map(|(name, spec)| (unit.sibling(name), &**spec)))
    }

    /// Where the secrets of one container are.
    pub(crate) fn of_container(&self, work: &Work) -> TaskSecrets {
        self.store.secrets_of(std::iter::once((work.unit.clone(), &work.spec)))
    }

    /// The copies on disk.
    pub(crate) fn kept(&self) -> &Kept {
        &self.kept
    }

    async fn fetch_and_keep(&self, work: &Work) -> Result<FetchSecretsResponse, Fault> {
        let fetched = Box::pin(self.fetch(&work.unit)).await;
        let fetched =
            fetched.map_err(|why| Fault::unavailable(format!("waiting for secrets and configs: {why}")))?;
        self.kept.save(&work.unit, &work.spec, &fetched).await;
        Ok(fetched)
    }

    /// Deletes the values of a container that has ended from the tmpfs.
    pub(crate) fn release(&self, unit: &Unit) {
        self.store.remove(unit);
    }

    fn share_of(&self, namespace: &Name) -> Arc<Semaphore> {
        let mut shares = lock(&self.namespace_fetches);
        shares.retain(|_, share| Arc::strong_count(share) > 1);
        let new = || Arc::new(Semaphore::new(MAX_NAMESPACE_FETCHES));
        Arc::clone(shares.entry(namespace.clone()).or_insert_with(new))
    }

    async fn fetch(&self, unit: &Unit) -> Result<FetchSecretsResponse, String> {
        let share = self.share_of(&unit.namespace);
        let call = async {
            let _own = share.acquire().await;
            let _permit = self.fetches.acquire().await;
            let route = self.route().await.ok_or("the agent is stopping")?;
            let dialer = route.dialer(&self.security).map_err(|error| error.to_string())?;
            let client = SecretDeliveryServiceClient::new(dialer.connect_lazy());
            let request = FetchSecretsRequest {
                node: unit.owner.node.to_string(),
                agent_id: self.agent_id.clone(),
                task_id: unit.task.0,
                container: unit.container.to_string(),
            };
            let response = client.max_decoding_message_size(MAX_RESPONSE_BYTES).fetch_secrets(request).await;
            response.map(tonic::Response::into_inner).map_err(|status| status.message().to_owned())
        };
        tokio::time::timeout(FETCH_TIMEOUT, call).await.map_err(|_| "no manager responded")?
    }

    /// Waits for a session and returns the route to its manager.
    pub(crate) async fn route(&self) -> Option<Route> {
        let mut session = self.session.get()?.clone();
        loop {
            if let Some(route) = session.borrow_and_update().route() {
                return Some(route);
            }
            session.changed().await.ok()?;
        }
    }
}
