//! Steps of image updates.

use quorate_model::registry::canonical_tag;
use quorate_state::{
    Resource as _,
    pb::{ImageUpdate, ImageUpdatePhase, ImageUpdateStep, image_update_operation::Action},
};

use super::{Generator, namespace};

impl Generator<'_> {
    pub(super) fn image_update(&mut self) -> Action {
        let known = self.state.list::<ImageUpdate>("").next().cloned();
        let update = known.unwrap_or_else(|| self.moved_tag());
        if self.rng.chance(0.2) {
            return Action::Forget(update.key());
        }
        let update = ImageUpdate { phase: self.enum_value::<ImageUpdatePhase>(), ..update };
        Action::Step(ImageUpdateStep { update: Some(Box::new(update)), seen: self.seen() })
    }

    fn moved_tag(&mut self) -> ImageUpdate {
        let spec = self.job().and_then(|job| job.spec()).filter(|spec| !spec.kind.is_batch());
        let Some(spec) = spec else { return ImageUpdate::default() };
        let stack = spec.job_options.stack.clone();
        ImageUpdate {
            namespace: namespace(),
            job: if stack.is_empty() { spec.name.to_string() } else { String::new() },
            stack,
            tag: spec
                .containers
                .values()
                .find_map(|one| one.image_tag())
                .map(canonical_tag)
                .unwrap_or_default(),
            digest: format!("sha256:{}", "1".repeat(64)),
            ..ImageUpdate::default()
        }
    }
}
