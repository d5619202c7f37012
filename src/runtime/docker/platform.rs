//! Keeps images for other platforms from replacing the node's own.
//!
//! An engine has one image per tag or digest, whatever the platform. An image that was pulled for a foreign one is
//! therefore moved to a name of its own, and the shared name gets back what it had.

use bollard::Docker;
use bollard::models::ImageInspect;
use bollard::query_parameters::{RemoveImageOptionsBuilder, TagImageOptionsBuilder};
use quorate_model::ContainerSpec;
use quorate_model::platform::Platform;
use quorate_pki::Checksum;

use super::access::{id_of, inspect};
use super::fault::{Operation, is_status};
use super::{DockerRuntime, copy};
use crate::fault::Fault;

/// No registry has this name, so no pull can move one of its tags.
const REPOSITORY: &str = "quorate.invalid/platform";

fn is_foreign(architecture: &str, variant: &str, native: &str) -> bool {
    let is_baseline = native == "arm" || ["", "v1", "v8"].contains(&variant);
    !architecture.is_empty() && (architecture != native || !is_baseline)
}

fn alias_tag(reference: &str, architecture: &str) -> String {
    let mut checksum = Checksum::default();
    checksum.update(format!("{reference} {architecture}").as_bytes());
    checksum.hex()
}

fn alias(reference: &str, platform: &str) -> String {
    format!("{REPOSITORY}:{}", alias_tag(reference, &Platform::parse(platform).architecture))
}

/// The names under which a node may have a container's image. That of a copy lacks its namespace.
pub(super) fn possible_names(spec: &ContainerSpec) -> impl Iterator<Item = String> + use<> {
    let pinned = spec.pinned_image();
    copy::base_name(&pinned, spec.platform()).into_iter().chain([alias(&pinned, spec.platform()), pinned])
}

impl DockerRuntime {
    pub(super) fn is_foreign_platform(&self, platform: &str) -> bool {
        let Platform { architecture, variant } = Platform::parse(platform);
        is_foreign(&architecture, &variant, &self.host().architecture)
    }

    pub(super) fn is_foreign_image(&self, image: &ImageInspect) -> bool {
        let architecture = image.architecture.as_deref().unwrap_or_default();
        is_foreign(architecture, image.variant.as_deref().unwrap_or_default(), &self.host().architecture)
    }

    /// The name under which the engine has the image of `reference` for `platform`, if it has it.
    pub(super) async fn local_name(
        &self,
        engine: &Docker,
        reference: &str,
        platform: &str,
    ) -> Result<String, Fault> {
        if self.is_foreign_platform(platform) {
            let alias = alias(reference, platform);
            if inspect(engine, &alias).await?.is_some() {
                return Ok(alias);
            }
        }
        Ok(reference.to_owned())
    }

    /// Gives an image that was pulled as `reference` its own name, and the reference back to the `previous` image.
    pub(super) async fn move_aside(
        &self,
        engine: &Docker,
        image: &ImageInspect,
        reference: &str,
        previous: Option<&str>,
    ) -> Result<(), Fault> {
        let unless_gone = |result: Result<(), bollard::errors::Error>| match result {
            Err(error) if !is_status(&error, 404) => Err(Operation::Pull(reference).fault(&error)),
            _ => Ok(()),
        };
        let tag = |repository: &str, tag: &str| {
            Some(TagImageOptionsBuilder::new().repo(repository).tag(tag).build())
        };
        let untag = || Some(RemoveImageOptionsBuilder::new().noprune(true).build());
        let own = alias_tag(reference, image.architecture.as_deref().unwrap_or_default());
        unless_gone(engine.tag_image(id_of(image), tag(REPOSITORY, &own)).await)?;
        for digest in image.repo_digests.iter().flatten() {
            if !self.references.known_digest(reference, std::slice::from_ref(digest)).await.is_empty() {
                unless_gone(engine.remove_image(digest, untag(), None).await.map(drop))?;
            }
        }
        if reference.contains('@') {
            return Ok(());
        }
        let shared = self.references.parse(reference).await?;
        if let Some(previous) = previous
            && engine.tag_image(previous, tag(&shared.repository, &shared.version)).await.is_ok()
        {
            return Ok(());
        }
        let name = format!("{}:{}", shared.repository, shared.version);
        unless_gone(engine.remove_image(&name, untag(), None).await.map(drop))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_architecture_or_variant_is_foreign() {
        let on_amd64 = |platform: &str| {
            let Platform { architecture, variant } = Platform::parse(platform);
            is_foreign(&architecture, &variant, "amd64")
        };
        for platform in ["", "linux", "linux/amd64", "Linux/x86_64", "amd64", "linux/amd64/v1"] {
            assert!(!on_amd64(platform), "{platform}");
        }
        for platform in ["linux/arm64", "aarch64", "linux/arm/v7", "linux/amd64/v3"] {
            assert!(on_amd64(platform), "{platform}");
        }
        assert_eq!(alias("web:1", "linux/aarch64"), format!("{REPOSITORY}:{}", alias_tag("web:1", "arm64")));
    }
}
