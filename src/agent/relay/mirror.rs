//! The relay that is one end of a mirror between two nodes.

use std::time::Duration;

use quorate_base::pipe::{self, Piece};
use quorate_wire::agent::{CopyResult, MirrorMode, MirrorOrder, relay_request};
use quorate_wire::status::{ApiError, Reason};

use super::link::{Link, Progress};
use super::{Ended, Relays};
use crate::volumes::mirror::{Peer, Receiver, Sender, Shared};

/// After a pass that took longer, another one shortens the pause.
pub(super) const LONG_PASS: Duration = Duration::from_secs(2);

impl Relays {
    pub(super) async fn mirror(&self, order: MirrorOrder, mut link: Link<'_>) -> Result<(), Ended> {
        let (pieces, input) = pipe::reader();
        let (output, mut chunks) = pipe::writer();
        let peer = Peer { input: Box::new(input), output: Box::new(output) };
        let progress = Progress::default();
        let outbound = link.outbound;
        let work = async {
            let peer =
                if order.reclaims { Box::pin(self.volumes()?.reclaim(&order, peer)).await? } else { peer };
            let done = if order.receive {
                self.receive(&order, peer).await
            } else {
                self.send(&order, peer, &progress).await
            };
            done.map_err(Ended::from)
        };
        // Ends once the work has dropped its pipe, and so after the last bytes.
        let sending = async {
            while let Some(chunk) = chunks.recv().await {
                outbound.send(relay_request::Body::Stdout(chunk.into())).await?;
            }
            Ok(())
        };
        let receiving = async {
            loop {
                let piece: Piece = match link.receive().await {
                    Ok(piece) => piece,
                    Err(end) => return end,
                };
                // If the work has ended, its result says why.
                let _ended = pieces.send(piece).await;
            }
        };
        let (result, ()) = tokio::select! {
            done = async { tokio::try_join!(Box::pin(work), sending) } => done?,
            end = receiving => return Err(end),
            end = progress.report(outbound) => return Err(end),
        };
        link.finish(result).await
    }

    async fn receive(&self, order: &MirrorOrder, peer: Peer) -> Result<CopyResult, ApiError> {
        let receiver = Shared::new(Receiver::open(self.volumes()?, order, peer).await?);
        receiver.run(Receiver::serve).await?;
        Ok(CopyResult::default())
    }

    async fn send(
        &self,
        order: &MirrorOrder,
        peer: Peer,
        progress: &Progress,
    ) -> Result<CopyResult, ApiError> {
        let volumes = self.volumes()?;
        let clock = &self.core.clock;
        let sender = Shared::new(Sender::open(volumes, order, peer).await?);
        progress.begin("", sender.run(Sender::greet).await?);
        let began = clock.monotonic();
        let mut paused = None;
        match order.mode() {
            MirrorMode::Live => sender.run(Sender::send_live).await?,
            MirrorMode::Stopped => {
                Box::pin(volumes.require_at_rest(&order.volumes)).await?;
                sender.run(Sender::send_at_rest).await?;
                Box::pin(volumes.require_at_rest(&order.volumes)).await?;
            }
            MirrorMode::Paused => {
                // This pass makes a copy promotable. The leases must name its node by then, as any later grant does.
                if !order.atomic || order.reclaims {
                    self.core.lease.next_grant().await;
                }
                let mut previous = Duration::MAX;
                // The pause covers what changes during the last pass, so passes go on while they get much shorter.
                loop {
                    let pass_began = clock.monotonic();
                    sender.run(Sender::send_live).await?;
                    let took = clock.monotonic().since(pass_began);
                    if took <= LONG_PASS || took > previous / 2 {
                        break;
                    }
                    previous = took;
                }
                let mut pause = order.pause.clone().unwrap_or_default();
                // An incomplete copy has nothing to lose.
                if !order.atomic {
                    pause.allow_emptied.clone_from(&order.volumes);
                }
                paused = Some(Box::pin(volumes.while_paused(&order.volumes, &pause, &sender)).await?);
            }
            MirrorMode::Unspecified => {
                return Err(ApiError::new(
                    Reason::Unsupported,
                    "this agent does not support the mirror: upgrade it",
                ));
            }
        }
        let is_equal = sender.run(Sender::commit).await?;
        let result = match paused {
            Some(paused) => paused.into_result(clock),
            None => CopyResult {
                age_ms: clock.monotonic().since(began).as_millis() as u64,
                ..CopyResult::default()
            },
        };
        Ok(CopyResult { differs: !is_equal, ..result })
    }
}
