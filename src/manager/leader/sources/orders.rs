//! Builds the orders for nodes, with the secrets that each needs.

use std::collections::BTreeMap;

use quorate_model::source::timeout;
use quorate_pki::{access_token::AccessToken, keyring::DataKey};
use quorate_state::{
    pb::{SourceBegin, SourceRecord, SourceRunRecord},
    source::{is_confined, options, settings},
};
use quorate_wire::{
    agent::{GitRemote, SourceBasis, SourceDeployment, SourceOrder},
    common::JobFingerprint,
    status::{ApiError, Reason},
};

use crate::{core::Core, keys};

/// The order that resolves a source's ref.
pub(super) async fn for_poll(core: &Core, source: &SourceRecord) -> Result<SourceOrder, ApiError> {
    with_remote(core, source, &data_key(core).await?)
}

async fn data_key(core: &Core) -> Result<DataKey, ApiError> {
    keys::require_private(core, None)?;
    Box::pin(keys::ensure_key(core)).await
}

fn with_remote(core: &Core, source: &SourceRecord, key: &DataKey) -> Result<SourceOrder, ApiError> {
    let view = core.node.view();
    // The server and the credentials come from one record, so that none goes to a server that it is not for.
    let holder = view.source_holder(source);
    let server = settings(holder);
    let credentials = keys::sources::credentials(holder, key)?;
    let remote = GitRemote {
        url: server.url.clone(),
        git_ref: settings(source).git_ref.clone(),
        username: credentials.username,
        token: credentials.token,
        ssh_key: credentials.ssh_key,
        host_keys: server.host_keys.clone(),
        ca_pem: server.ca_pem.clone(),
        confined: is_confined(&view, holder),
    };
    Ok(SourceOrder {
        namespace: source.namespace.clone(),
        name: source.name.clone(),
        remote: Some(remote),
        deployment: None,
    })
}

/// The parts of a run's order that can fail to be made, and so are made before the run is recorded.
pub(super) struct RunSecrets {
    order: SourceOrder,
    age_identity: String,
    other_age_identities: String,
    variables: BTreeMap<String, String>,
    /// A cluster without TLS takes no tokens.
    token: Option<AccessToken>,
}

impl RunSecrets {
    pub(super) async fn new(core: &Core, source: &SourceRecord) -> Result<Self, ApiError> {
        let key = data_key(core).await?;
        let token = core.security.tls().map(|_| AccessToken::generate()).transpose();
        Ok(Self {
            order: with_remote(core, source, &key)?,
            age_identity: keys::sources::age_identity(source, &key)?,
            other_age_identities: other_identities(core, source, &key)?,
            variables: keys::sources::variables(source, &key)?,
            token: token.map_err(|error| ApiError::new(Reason::Internal, error.to_string()))?,
        })
    }

    /// Only the token's hash enters the log.
    pub(super) fn with_token(&self, begin: SourceBegin) -> SourceBegin {
        let Some(hash) = self.token.as_ref().map(AccessToken::hash) else { return begin };
        SourceBegin { token_id: hash.id(), token_sha256: hash.0.to_vec().into(), ..begin }
    }

    pub(super) fn into_order(self, core: &Core, source: &SourceRecord, run: &SourceRunRecord) -> SourceOrder {
        let settings = settings(source);
        let view = core.node.view();
        let mut managers: Vec<_> = view.managers().collect();
        // A follower may not know the token yet.
        managers.sort_by_key(|manager| manager.name.as_str() != core.name.as_str());
        let deployment = SourceDeployment {
            run_id: run.id,
            commit: run.commit.clone(),
            previous_commit: source.deployed_commit.clone(),
            path: settings.path.clone(),
            files: settings.files.clone(),
            profiles: settings.profiles.clone(),
            allow_build: settings.allow_build,
            age_identity: self.age_identity,
            api_token: self.token.map(|token| token.expose().to_owned()).unwrap_or_default(),
            managers: managers.iter().map(|manager| manager.api_addr.clone()).collect(),
            cluster_ca_pem: core.security.tls().map(|tls| tls.roots()).unwrap_or_default(),
            fallback_revision: source.fallback_revision,
            is_unsettled: source.is_unsettled,
            timeout_ms: u64::try_from(timeout(settings).as_millis()).unwrap_or(u64::MAX),
            env_files: options(source).env_files.clone(),
            variables: self.variables,
            policies: settings.policies.clone(),
            other_age_identities: self.other_age_identities,
            basis: Some(basis(source)),
        };
        SourceOrder { deployment: Some(deployment), ..self.order }
    }
}

/// The age identities that a source was given, and those of the source that it shares with.
fn other_identities(core: &Core, source: &SourceRecord, key: &DataKey) -> Result<String, ApiError> {
    let view = core.node.view();
    let holder = view.source_holder(source);
    let mut identities = vec![keys::sources::given_identities(source, key)?];
    if holder.name != source.name {
        identities.push(keys::sources::age_identity(holder, key)?);
        identities.push(keys::sources::given_identities(holder, key)?);
    }
    identities.retain(|text| !text.is_empty());
    Ok(identities.join("\n"))
}

fn basis(source: &SourceRecord) -> SourceBasis {
    let mut memory = source.memory.clone().unwrap_or_default();
    let is_first = source.deployed_commit.is_empty() && memory.deployed.is_empty();
    // Such a job is still the source's own, but matches no commit.
    for (_, fingerprint) in memory.deployed.iter_mut().filter(|(job, _)| source.unsettled_jobs.contains(job))
    {
        *fingerprint = JobFingerprint::default();
    }
    SourceBasis {
        memory: Some(memory),
        unsettled_jobs: source.unsettled_jobs.clone(),
        is_requested: source.is_requested,
        approved: source.approved.clone(),
        is_first,
    }
}
