//! The relay that is one end of a mirror between two nodes.

use std::time::Duration;

use quorate_base::pipe::{self, Piece};
use quorate_model::BelowFloor;
use quorate_wire::agent::{CopyResult, MirrorMode, MirrorOrder, relay_request};
use quorate_wire::status::{ApiError, Reason};

use super::link::{Link, Progress};
use super::{Ended, Relays};
use crate::volumes::mirror::{Peer, Receiver, Sender, Shared};

/// After a pass that took longer, another one shortens the pause.
pub(super) const LONG_PASS: Duration = Duration::from_secs(2);
/// How many passes wait for the end of a burst of changes on the file system, such as the pull of an image.
const FIRST_COPY_RETRIES: u32 = 10;
/// The same for a copy that is growing older meanwhile.
const UPDATE_RETRIES: u32 = 2;

/// Decides when the passes end and the pause begins, which covers what has changed since the last one began.
struct Passes {
    previous: Duration,
    retries: u32,
}

impl Passes {
    fn new(order: &MirrorOrder) -> Self {
        let retries = if is_first_copy(order) { FIRST_COPY_RETRIES } else { UPDATE_RETRIES };
        Self { previous: Duration::MAX, retries }
    }

    /// Passes go on while they get much shorter, or while the pause would have to visit every file.
    fn needs_another(&mut self, took: Duration, has_lost_track: bool) -> bool {
        let previous = std::mem::replace(&mut self.previous, took);
        if took > LONG_PASS && took <= previous / 2 {
            return true;
        }
        let is_retried = has_lost_track && self.retries > 0;
        self.retries -= u32::from(is_retried);
        is_retried
    }
}

fn is_first_copy(order: &MirrorOrder) -> bool {
    !order.atomic || order.reclaims
}

impl Relays {
    pub(super) async fn mirror(&self, order: MirrorOrder, mut link: Link<'_>) -> Result<(), Ended> {
        if !order.compact {
            let refusal = BelowFloor::Agents(vec!["of the other node".to_owned()]);
            return Err(ApiError::new(Reason::Unsupported, refusal.to_string()).into());
        }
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
                if is_first_copy(order) {
                    self.core.lease.next_grant().await;
                }
                let mut passes = Passes::new(order);
                loop {
                    let pass_began = clock.monotonic();
                    sender.run(Sender::send_live).await?;
                    let took = clock.monotonic().since(pass_began);
                    if !passes.needs_another(took, sender.run(Sender::has_lost_track).await?) {
                        break;
                    }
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

#[cfg(test)]
mod tests {
    use super::*;

    /// How many passes run, if they take these seconds and the first `lost` of them lose track of the changes.
    fn count(atomic: bool, seconds: &[u64], lost: usize) -> usize {
        let mut passes = Passes::new(&MirrorOrder { atomic, ..MirrorOrder::default() });
        let mut all = seconds.iter().cycle().enumerate();
        let last = all.position(|(at, took)| !passes.needs_another(Duration::from_secs(*took), at < lost));
        last.unwrap() + 1
    }

    #[test]
    fn passes_go_on_while_they_get_much_shorter() {
        assert_eq!([&[1][..], &[60, 20, 1], &[60, 40]].map(|seconds| count(true, seconds, 0)), [1, 3, 2]);
    }

    #[test]
    fn the_pause_waits_for_a_pass_that_has_kept_track_but_not_for_ever() {
        assert_eq!(count(false, &[60, 1, 1, 1], 3), 4);
        assert_eq!([false, true].map(|atomic| count(atomic, &[1], usize::MAX)), [11, 3]);
    }
}
