//! The copies on disk with which tasks and the gateway return after a reboot without managers.
//!
//! ```text
//! DATA_DIR/kept-configs/EPOCH+TASK+CONTAINER    the values of a container that runs without secrets
//! DATA_DIR/kept-secrets/EPOCH+TASK+CONTAINER    with keep_secrets: those of a container that uses any
//! DATA_DIR/kept-secrets/gateway                 with keep_secrets: the gateway's certificates and users
//! ```
//!
//! They are a cache. No failure here stops a task, which then waits for a manager after a reboot.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use prost::Message as _;
use quorate_model::ContainerSpec;
use quorate_model::secret::DataKind;
use quorate_runtime::Unit;
use quorate_wire::agent::{FetchSecretsResponse, GatewayTls};

use super::vault::Vault;

const CONFIGS: &str = "kept-configs";
const SECRETS: &str = "kept-secrets";
const GATEWAY: &str = "gateway";

/// A node's copies. The default keeps nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Kept {
    configs: Option<Arc<Vault>>,
    secrets: Option<Arc<Vault>>,
}

impl Kept {
    /// Without `keep_secrets`, deletes the secrets of an earlier run.
    pub(crate) fn open(data_dir: &Path, keep_secrets: bool) -> Self {
        let configs = Some(Arc::new(Vault::new(data_dir.join(CONFIGS))));
        let secrets = Vault::new(data_dir.join(SECRETS));
        if keep_secrets {
            return Self { configs, secrets: Some(Arc::new(secrets)) };
        }
        secrets.destroy();
        Self { configs, secrets: None }
    }

    /// Where a container's values go, if they are kept.
    fn vault_of(&self, spec: &ContainerSpec) -> Option<&Arc<Vault>> {
        spec.references().next()?;
        let uses_secrets = spec.references().any(|reference| reference.kind == DataKind::Secret);
        // Registry credentials do not count: a container that exists starts without them.
        let runs_without_secrets = spec.options.secrets.is_empty();
        let secrets = self.secrets.as_ref().filter(|_| uses_secrets);
        secrets.or(self.configs.as_ref().filter(|_| runs_without_secrets))
    }

    /// Whether the container has values, and they are kept.
    pub(crate) fn covers(&self, spec: &ContainerSpec) -> bool {
        self.vault_of(spec).is_some()
    }

    pub(super) async fn save(&self, unit: &Unit, spec: &ContainerSpec, fetched: &FetchSecretsResponse) {
        let allowed = spec.references().filter(|one| one.kind == DataKind::Config || self.secrets.is_some());
        let values =
            allowed.filter_map(|one| Some((one.key(), fetched.values.get(&one.key())?.clone()))).collect();
        let bytes = FetchSecretsResponse { values }.encode_to_vec();
        let name = name_of(unit);
        let context = context_of(unit);
        blocking(self.vault_of(spec), move |vault| vault.save(&name, &context, &bytes)).await;
    }

    pub(super) async fn load(&self, unit: &Unit, spec: &ContainerSpec) -> Option<FetchSecretsResponse> {
        read(self.vault_of(spec), unit).await
    }

    /// Like [`Self::load`], but also takes a copy from before `keep_secrets` was turned on, if the container can start with it.
    pub(super) async fn load_any(&self, unit: &Unit, spec: &ContainerSpec) -> Option<FetchSecretsResponse> {
        match self.load(unit, spec).await {
            None if self.covers(spec) && spec.options.secrets.is_empty() => {
                read(self.configs.as_ref(), unit).await
            }
            found => found,
        }
    }

    /// Deletes the copies of all containers but the `needed` ones.
    pub(crate) async fn retain(&self, needed: &(dyn Fn() -> Vec<Unit> + Sync)) {
        for vault in [self.configs.as_ref(), self.secrets.as_ref()] {
            // Listed first, so that the copy of a task that arrives meanwhile does not look unneeded.
            let mut names = blocking(vault, Vault::names).await.unwrap_or_default();
            names.retain(|name| name != GATEWAY);
            if names.is_empty() {
                continue;
            }
            let needed: BTreeSet<String> = needed().iter().map(name_of).collect();
            names.retain(|name| !needed.contains(name));
            blocking(vault, move |vault| names.iter().for_each(|name| vault.remove(name))).await;
        }
    }

    /// Deletes the copies of all secrets. Those that are still needed are fetched again.
    pub(crate) async fn forget_secrets(&self) {
        blocking(self.secrets.as_ref(), |vault| vault.names().iter().for_each(|name| vault.remove(name)))
            .await;
    }

    /// The gateway's certificates and users. Blocks on the disk.
    pub(crate) fn load_gateway(&self) -> Option<GatewayTls> {
        GatewayTls::decode(self.secrets.as_ref()?.load(GATEWAY, GATEWAY)?.as_slice()).ok()
    }

    /// Replaces the gateway's certificates and users. Returns false if that should be tried again.
    pub(crate) async fn save_gateway(&self, tls: Arc<GatewayTls>) -> bool {
        let save = move |vault: &Vault| {
            let mut lasting = Arc::unwrap_or_clone(tls);
            lasting.challenges.clear();
            if lasting == GatewayTls::default() {
                vault.remove(GATEWAY);
                return true;
            }
            vault.save(GATEWAY, GATEWAY, &lasting.encode_to_vec())
        };
        blocking(self.secrets.as_ref(), save).await.unwrap_or(true)
    }
}

async fn read(vault: Option<&Arc<Vault>>, unit: &Unit) -> Option<FetchSecretsResponse> {
    let name = name_of(unit);
    let context = context_of(unit);
    let bytes = blocking(vault, move |vault| vault.load(&name, &context)).await??;
    FetchSecretsResponse::decode(bytes.as_slice()).ok()
}

fn name_of(Unit { epoch, task, container, .. }: &Unit) -> String {
    format!("{epoch}+{task}+{container}")
}

/// Binds a copy to its job too, so that another task with the same ID never gets it.
fn context_of(unit: &Unit) -> String {
    let Unit { owner, namespace, job, version, .. } = unit;
    format!("{}/{}/{namespace}/{job}/{}/{}", owner.cluster, owner.node, version.0, name_of(unit))
}

/// Runs `work` off the async workers, if there is a vault.
async fn blocking<T: Send + 'static>(
    vault: Option<&Arc<Vault>>,
    work: impl FnOnce(&Vault) -> T + Send + 'static,
) -> Option<T> {
    let vault = Arc::clone(vault?);
    tokio::task::spawn_blocking(move || work(&vault)).await.ok()
}

#[cfg(test)]
mod tests;
