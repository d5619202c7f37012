//! Passes an image from a node that has it to one that needs it. The leader stores none of it.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, TryStreamExt as _, stream, stream::BoxStream};
use quorate_model::{Name, NodeId};
use quorate_state::{image::copies, pb::ImageCopy};
use quorate_wire::{
    agent::{CopyImageResponse, HeldImage, relay_order::Order, relay_request::Body},
    status::{ApiError, Reason},
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

use super::dispatcher::{Dispatcher, relay::Link};
use crate::core::Core;

/// Each transfer buffers a few MiB on the leader. Further ones wait.
const MAX_TRANSFERS: usize = 8;
/// How many nodes are asked before the receiver is notified that none could send.
const MAX_ASKED: usize = 3;
/// How often a silent transfer checks that its source is still there.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// An engine may write a whole archive to its disk before it sends the first byte.
const SILENCE_LIMIT: Duration = Duration::from_secs(600);

pub(crate) type CopyStream = BoxStream<'static, Result<CopyImageResponse, Status>>;

#[derive(Clone)]
pub(crate) struct ImageCopies {
    core: Core,
    dispatcher: Dispatcher,
    transfers: Arc<Semaphore>,
}

/// A node that is sending an image.
struct Source {
    copies: ImageCopies,
    node: NodeId,
    name: Name,
    link: Link,
    _permit: Option<OwnedSemaphorePermit>,
}

/// The image of a record, as an order to an agent names it.
pub(crate) fn held(copy: &ImageCopy) -> HeldImage {
    HeldImage {
        namespace: copy.namespace.clone(),
        image: copy.image.clone(),
        platform: copy.platform.clone(),
    }
}

impl ImageCopies {
    pub(crate) fn new(core: &Core, dispatcher: &Dispatcher) -> Self {
        Self {
            core: core.clone(),
            dispatcher: dispatcher.clone(),
            transfers: Arc::new(Semaphore::new(MAX_TRANSFERS)),
        }
    }

    /// The image from the first of `sources` that can send it. Empty if there are none.
    pub(crate) fn stream(&self, sources: Vec<ImageCopy>) -> CopyStream {
        let this = self.clone();
        stream::once(async move { this.open(sources).await }).try_flatten().map_err(Status::from).boxed()
    }

    async fn open(
        &self,
        sources: Vec<ImageCopy>,
    ) -> Result<BoxStream<'static, Result<CopyImageResponse, ApiError>>, ApiError> {
        let mut result = Ok(stream::empty().boxed());
        for copy in sources.iter().take(MAX_ASKED) {
            let source = match self.ask(copy).await {
                Ok(source) => source,
                Err(error) => {
                    result = Err(error);
                    continue;
                }
            };
            let node = source.name.to_string();
            let first =
                CopyImageResponse { node, configuration: copy.configuration.clone(), ..Default::default() };
            let rest = stream::try_unfold(source, |mut source| async move {
                Ok(source.next().await?.map(|message| (message, source)))
            });
            return Ok(stream::iter([Ok(first)]).chain(rest).boxed());
        }
        result
    }

    async fn ask(&self, copy: &ImageCopy) -> Result<Source, ApiError> {
        let permit = self.transfers.clone().acquire_owned().await.ok();
        let holder = copies::holder(&self.core.node.view(), copy).map(|node| (node.id, node.name.clone()));
        let gone = || ApiError::new(Reason::AgentUnreachable, "the node that has the image went down");
        let (node, name) = holder.ok_or_else(gone)?;
        let link = self.dispatcher.open_relay(node, &name, Order::ExportImage(held(copy))).await?;
        let mut source = Source { copies: self.clone(), node, name, link, _permit: permit };
        match source.hear().await {
            Ok(Body::Started(_)) => Ok(source),
            Ok(_) => Err(source.failed("sent no image")),
            Err(error) => Err(source.failed(&format!("cannot send the image: {}", error.message))),
        }
    }
}

impl Source {
    fn failed(&self, what: &str) -> ApiError {
        ApiError::new(Reason::TransferFailed, format!("node {} {what}", self.name))
    }

    /// The next piece. `None` once the archive is complete.
    async fn next(&mut self) -> Result<Option<CopyImageResponse>, ApiError> {
        match self.hear().await? {
            Body::Stdout(data) => Ok(Some(CopyImageResponse { data, ..Default::default() })),
            Body::Done(_) => Ok(None),
            _ => Err(self.failed("sent no image")),
        }
    }

    async fn hear(&mut self) -> Result<Body, ApiError> {
        let ImageCopies { core, dispatcher, .. } = &self.copies;
        let began = core.clock.monotonic();
        let is_lost = async {
            loop {
                core.clock.sleep(CHECK_INTERVAL).await;
                let is_ready = quorate_state::volume::is_ready(&core.node.view(), self.name.as_str());
                if !is_ready
                    || !dispatcher.has_session(self.node)
                    || core.clock.monotonic().since(began) > SILENCE_LIMIT
                {
                    return;
                }
            }
        };
        let heard = tokio::select! {
            biased;
            heard = self.link.hear() => heard?,
            () = is_lost => None,
        };
        heard.ok_or_else(|| self.failed("stopped sending"))
    }
}
