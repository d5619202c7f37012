//! Finds out whether a container could start on this node, without creating it.

use std::io::ErrorKind;

use bollard::models::{ImageInspect, MountType};
use quorate_model::platform::Platform;

use super::image::has_platform;
use super::{DockerRuntime, create, mount_options, names};
use crate::emulators;
use crate::fault::Fault;
use crate::work::Work;

impl DockerRuntime {
    pub(super) async fn check_needs(&self, work: &Work) -> Result<(), Fault> {
        let engine = self.engine().await?;
        mount_options::check_engine(&work.spec, &engine.client_version())?;
        // Its variables get their values only with a real task.
        let mut nameless = Box::new(work.clone());
        nameless.spec.options.hostname.clear();
        let host = create::body(&nameless, self.config.logs)?.host_config.unwrap_or_default();
        let (_, image) = Box::pin(self.image_for(&engine, work)).await?;
        self.check_platform(work, &image)?;
        if let Some(name) = work.spec.engine_name() {
            names::owner_of(&engine, work, name).await?;
        }
        // The files of another machine cannot be seen from here.
        if !self.is_local() {
            return Ok(());
        }
        // A source that the engine creates is among `binds` instead. The agent delivers project files itself.
        let is_delivered = |target: &Option<String>| {
            let mut options = work.spec.options.mount_options.iter();
            options.any(|one| one.files.is_some() && target.as_ref() == Some(&one.target))
        };
        let mounts = host.mounts.into_iter().flatten();
        let binds = mounts.filter(|mount| mount.typ == Some(MountType::BIND) && !is_delivered(&mount.target));
        for source in binds.filter_map(|mount| mount.source) {
            require("mount source", &source).await?;
        }
        for device in host.devices.into_iter().flatten().filter_map(|device| device.path_on_host) {
            require("device", &device).await?;
        }
        Ok(())
    }

    fn check_platform(&self, work: &Work, image: &ImageInspect) -> Result<(), Fault> {
        let name = work.spec.image.as_deref().unwrap_or_default();
        let built_for = image.architecture.as_deref().unwrap_or_default();
        let platform = work.spec.platform();
        if !has_platform(image, platform) {
            return Err(Fault::permanent(format!(
                "image {name} is built for {built_for}, not for {platform}"
            )));
        }
        let processor = self.host().architecture;
        let is_foreign = !built_for.is_empty() && !Platform::parse(&processor).runs(built_for);
        // Whoever names the platform may have an emulator that is hidden from the agent.
        let lacks_emulator =
            || emulators::installed().map_or(platform.is_empty(), |all| !all.contains(built_for));
        if is_foreign && self.is_local() && lacks_emulator() {
            return Err(Fault::permanent(format!(
                "image {name} is built for {built_for}, and this {processor} node has no emulator for that"
            )));
        }
        Ok(())
    }
}

async fn require(what: &str, path: &str) -> Result<(), Fault> {
    match tokio::fs::metadata(path).await {
        // The engine may see what the agent is not permitted to.
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Err(Fault::permanent(format!("{what} {path} does not exist on this node")))
        }
        _ => Ok(()),
    }
}
