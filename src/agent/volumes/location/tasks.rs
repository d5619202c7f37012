//! Keeps a container from starting until the locations that it mounts have their data.

use std::path::Path;

use quorate_model::volume::{bind_device, overlaps};
use quorate_model::{Mount, Volume};
use quorate_runtime::{Fault, Work};

use crate::volumes::Volumes;
use crate::volumes::inventory::Held;

/// A path or a volume of the engine, as a container mounts it.
struct Source {
    location: String,
    holds_data: bool,
}

impl Source {
    fn of(work: &Work, mount: &Mount) -> Option<Self> {
        let mut all_options = work.spec.options.mount_options.iter();
        let is_declared = all_options.any(|options| options.target == mount.target && options.holds_data);
        let (location, holds_data) = match work.volumes.get(&mount.volume)? {
            Volume::Bind { source } => (source.clone(), is_declared),
            Volume::Named { source, options } => {
                match bind_device(&options.driver, &options.driver_options) {
                    Some(device) => (device, !mount.read_only),
                    None if options.is_managed() => return None,
                    None => (source.clone(), !mount.read_only),
                }
            }
            Volume::Tmpfs { .. } => return None,
        };
        Some(Self { location, holds_data })
    }

    /// A monitor that mounts `/` does not depend on every path below that.
    fn needs(&self, held: &Held) -> bool {
        let location = &held.volume.location;
        Path::new(&self.location).starts_with(location)
            || (self.holds_data && overlaps(&self.location, location))
    }
}

fn sources(work: &Work) -> impl Iterator<Item = Source> {
    work.spec.mounts.iter().filter_map(|mount| Source::of(work, mount))
}

fn is_location_for(work: &Work, held: &Held) -> bool {
    held.is_location() && !held.dormant && held.volume.namespace == work.unit.namespace.as_str()
}

/// Whether a container sees any of a location's data.
pub(in crate::volumes) fn mounts_location(work: &Work, held: &Held) -> bool {
    is_location_for(work, held)
        && held.at_location
        && sources(work).any(|source| overlaps(&source.location, &held.volume.location))
}

impl Volumes {
    fn needed_by(&self, work: &Work, source: &Source) -> Vec<Held> {
        let all = self.held.borrow();
        all.values().filter(|held| is_location_for(work, held) && source.needs(held)).cloned().collect()
    }

    /// `is_new` says that the task has never run. Any other restarts without a manager.
    pub(crate) async fn prepare_locations(&self, work: &Work, is_new: bool) -> Result<(), Fault> {
        // A path has the same name whichever copy is behind it, and a task can arrive before the order that goes with it.
        if is_new {
            let mut has_copy = false;
            let mut has_unknown_path = false;
            for source in sources(work) {
                let needed = self.needed_by(work, &source);
                has_copy |= needed.iter().any(|held| held.volume.copy.is_some());
                has_unknown_path |=
                    needed.is_empty() && source.holds_data && source.location.starts_with('/');
            }
            let is_outdated = (has_copy || has_unknown_path) && !self.refresh_orders().await;
            if is_outdated && has_copy {
                return Err(Fault::unavailable(
                    "waiting for the managers to confirm which copy has the data",
                ));
            }
        }
        for source in sources(work) {
            let needed = self.needed_by(work, &source);
            let (volumes, copies): (Vec<_>, Vec<_>) =
                needed.into_iter().partition(|held| held.volume.copy.is_none());
            if source.holds_data && volumes.is_empty() && copies.iter().any(Held::awaits_location) {
                let location = source.location;
                return Err(Fault::unavailable(format!(
                    "{location}: waiting for this copy to become the volume"
                )));
            }
            for volume in volumes.iter().map(|held| &held.volume) {
                let name = volume.engine_name();
                let turn = self.turn(&name).await;
                let Some(held) = self.get(&name) else { continue };
                let settled = self.settle(&turn, held).await;
                settled
                    .map_err(|fault| Fault { message: format!("{}: {fault}", volume.location), ..fault })?;
            }
        }
        Ok(())
    }
}
