//! The relays that copy volumes: to another node, or to and from a backup repository.

pub(crate) mod tags;

use quorate_base::rate::Limit;
use quorate_model::{options::BackupOptions, protection::is_directory, secret::DataKind};
use quorate_orchestrator::volumes::mirror::{FAILED_NODE, Mirror};
use quorate_state::{
    State,
    secret::DataId,
    volume::{self, backups::targets},
};
use quorate_wire::{
    agent::{
        BackupOrder, BackupRepository, CopyProgress, CopyResult, backup_order::Action, relay_order::Order,
        relay_request::Body, relay_response,
    },
    status::{ApiError, Reason},
};
use tokio::sync::watch;

use crate::{
    agents::dispatcher::{Dispatcher, relay::Link},
    core::Core,
    keys,
};

/// Receives what a copy is doing.
pub(crate) type Progress = watch::Sender<CopyProgress>;

/// Gives orders to the agents of the leader.
#[derive(Clone)]
pub(crate) struct Copies {
    pub(crate) core: Core,
    pub(crate) dispatcher: Dispatcher,
}

impl Copies {
    pub(super) async fn open(&self, node: &str, order: Order) -> Result<Link, ApiError> {
        let found = volume::node(&self.core.node.view(), node).map(|node| (node.id, node.name.clone()));
        let (id, name) =
            found.ok_or_else(|| ApiError::new(Reason::NodeNotFound, format!("there is no node {node}")))?;
        Box::pin(self.dispatcher.open_relay(id, &name, order)).await
    }

    /// Has one node carry out an order.
    pub(crate) async fn order(
        &self,
        node: &str,
        order: Order,
        progress: &Progress,
    ) -> Result<CopyResult, ApiError> {
        let mut link = self.open(node, order).await?;
        loop {
            match link.hear().await.map_err(|error| on_node(node, error))? {
                Some(Body::Progress(now)) => drop(progress.send_replace(now)),
                Some(Body::Copied(result)) => return Ok(result),
                _ => return Err(left(node)),
            }
        }
    }

    /// Has a node work on the repository that `options` name.
    pub(crate) async fn backup(
        &self,
        node: &str,
        (namespace, options): (&str, &BackupOptions),
        action: Action,
        progress: &Progress,
    ) -> Result<CopyResult, ApiError> {
        let repository = Some(repository(&self.core, &self.core.node.view(), namespace, options)?);
        self.order(node, Order::Backup(BackupOrder { repository, action: Some(action) }), progress).await
    }

    /// Connects two nodes until the receiver's copies are up to date. Counts the bytes in `progress`.
    pub(crate) async fn mirror(&self, mirror: &Mirror, progress: &Progress) -> Result<CopyResult, ApiError> {
        let Mirror { sender, receiver, limit_rate, .. } = mirror;
        // The receiver comes first, so that the sender does no work for one that is away.
        let (to_receiver, mut from_receiver) =
            self.open(&receiver.node, Order::Mirror(receiver.order.clone())).await?.split();
        let (to_sender, mut from_sender) =
            self.open(&sender.node, Order::Mirror(sender.order.clone())).await?.split();
        let clock = &self.core.clock;
        let began = clock.monotonic();
        let mut limit = Limit::new(*limit_rate);
        // An end that no longer listens says why on its own stream.
        let forward = async {
            loop {
                match from_sender.hear().await.map_err(|error| on_node(&sender.node, error))? {
                    Some(Body::Stdout(bytes)) => {
                        let delay = limit
                            .as_mut()
                            .map(|limit| limit.delay(bytes.len(), clock.monotonic().since(began)));
                        if let Some(delay) = delay.filter(|delay| !delay.is_zero()) {
                            clock.sleep(delay).await;
                        }
                        progress.send_modify(|progress| progress.copied_bytes += bytes.len() as u64);
                        to_receiver.say(relay_response::Body::Stdin(bytes)).await;
                    }
                    Some(Body::Progress(now)) => {
                        progress.send_modify(|progress| progress.total_bytes = now.total_bytes)
                    }
                    Some(Body::Copied(result)) => return Ok(result),
                    _ => return Err(left(&sender.node)),
                }
            }
        };
        let backward = async {
            loop {
                match from_receiver.hear().await.map_err(|error| on_node(&receiver.node, error))? {
                    Some(Body::Stdout(bytes)) => {
                        let _has_ended = to_sender.say(relay_response::Body::Stdin(bytes)).await;
                    }
                    Some(Body::Progress(_)) => {}
                    Some(Body::Copied(_)) => return Ok(()),
                    _ => return Err(left(&receiver.node)),
                }
            }
        };
        tokio::try_join!(forward, backward).map(|(result, ())| result)
    }
}

/// The repository that `options` name, with the values of its secrets.
pub(crate) fn repository(
    core: &Core,
    view: &State,
    namespace: &str,
    options: &BackupOptions,
) -> Result<BackupRepository, ApiError> {
    let value = |name: &str| match name {
        "" => Ok(bytes::Bytes::new()),
        name => keys::open(core, view, DataId { kind: DataKind::Secret, namespace, name }, None, None),
    };
    Ok(BackupRepository {
        target: options.target.clone(),
        password: value(&options.password_secret)?,
        credentials: value(&options.credentials_secret)?,
        region: options.region.clone(),
        limit_rate: options.limit_rate,
        confined: targets::is_confined(view, namespace, &options.target),
    })
}

/// Tells repositories apart. A directory may be another one on each machine.
pub(crate) fn location(target: &str, machine: &str) -> String {
    if is_directory(target) { format!("{machine}:{target}") } else { target.to_owned() }
}

fn on_node(node: &str, error: ApiError) -> ApiError {
    // These already name it.
    if error.reason == Reason::AgentUnreachable {
        return error;
    }
    ApiError { message: format!("node {node}: {}", error.message), ..error }.with(FAILED_NODE, node)
}

fn left(node: &str) -> ApiError {
    ApiError::new(
        Reason::AgentUnreachable,
        format!("node {node} closed the stream before the copy was complete"),
    )
}
