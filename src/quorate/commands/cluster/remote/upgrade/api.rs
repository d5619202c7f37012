//! What an upgrade asks of the managers.

use std::collections::BTreeSet;

use quorate_client::Options;
use quorate_wire::api::{
    GetKeyringRequest, ListCertificatesRequest, ListTasksRequest, Task, UnlockKeyringRequest,
};

use super::health::ReadyTask;
use super::survey::Service;
use crate::cli::context::Context;
use crate::cli::contexts_file::Saved;
use crate::cli::failure::Failure;
use crate::cli::{connection, exit, pages};
use crate::commands::cluster::upgrade::observe::Cluster;

/// Counts a locked manager as unhealthy, because restarting the others would lose the last copy of the data key.
pub(super) async fn observe(context: &Context) -> Result<Cluster, Failure> {
    let mut cluster = Box::pin(Cluster::observe(context)).await?;
    if !has_autolock(context).await? {
        return Ok(cluster);
    }
    let (_, saved) = connection::resolve(&context.global)?;
    let mut unlocked = Vec::new();
    for response in cluster.responses.iter().filter(|one| one.answer.is_ok()) {
        let only = Saved { managers: vec![response.endpoint.clone()], node_dir: None, ..saved.clone() };
        let client = connection::client(&only, Options { learns: false, ..Options::default() })?;
        let keyring = client.get_keyring(GetKeyringRequest::default()).await?;
        unlocked.extend(keyring.meta.filter(|_| !keyring.locked).map(|meta| meta.manager));
    }
    for member in cluster.members.iter_mut().filter(|one| one.is_manager() && !unlocked.contains(&one.name)) {
        member.problem.get_or_insert_with(|| "is locked (see quorate cluster unlock)".to_owned());
    }
    Ok(cluster)
}

pub(super) async fn has_autolock(context: &Context) -> Result<bool, Failure> {
    Ok(context.client.get_keyring(GetKeyringRequest::default()).await?.autolock)
}

/// Fails if the key is wrong, even if the manager is not locked.
pub(super) async fn unlock(context: &Context, key: &str) -> Result<(), Failure> {
    context.client.unlock_keyring(UnlockKeyringRequest { unlock_key: key.to_owned() }).await?;
    Ok(())
}

/// The IDs of the keys that the cluster has certified.
pub(super) async fn keys(context: &Context) -> Result<Vec<String>, Failure> {
    let listed = context.client.list_certificates(ListCertificatesRequest::default()).await?;
    Ok(listed.holders.into_iter().map(|holder| holder.id).collect())
}

/// The tasks of the service's node, and any that may have replaced the `earlier` ones.
pub(super) async fn tasks(
    context: &Context,
    service: &Service,
    earlier: &[ReadyTask],
) -> Result<Vec<Task>, Failure> {
    let Some(node) = service.agent.clone() else { return Ok(Vec::new()) };
    let request = ListTasksRequest { node, include_ended: true, ..Default::default() };
    let mut tasks = pages::tasks(context, request).await?.tasks;
    let gone = earlier.iter().filter(|task| !task.is_still_wanted(&tasks));
    let jobs: BTreeSet<_> = gone.map(|task| (task.namespace.clone(), task.job.clone())).collect();
    for (namespace, job) in jobs {
        match pages::tasks(context, ListTasksRequest { namespace, job, ..Default::default() }).await {
            Err(failure) if failure.exit == exit::NOT_FOUND => {}
            listed => tasks.extend(listed?.tasks),
        }
    }
    Ok(tasks)
}
