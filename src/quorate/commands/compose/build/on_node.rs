//! Builds for a source. The engine is a node's, which other namespaces share, and the next run may be on another node.

use std::path::Path;

use quorate_compose::{Build, Project, job_name};
use quorate_model::image::{BUILD_CACHE_TAG, PREFIX};
use quorate_pki::Checksum;

use super::{Builder, Built, Images, Source, architectures, failed, inputs, name, nodes};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::print::say;
use crate::commands::compose::deployed::Deployed;
use crate::commands::compose::plan::undeployable;
use crate::commands::compose::platform::Architectures;
use crate::commands::compose::up::SourceRun;
use crate::commands::job::warn;
use crate::images;
use crate::images::engine::{self, LocalImage};

const IMAGE_CONTEXT: &str = "docker-image://";

/// Builds the project's images, except those that are deployed and whose inputs have not changed.
pub(in crate::commands::compose) async fn all(
    context: &Context,
    project: &Project,
    deployed: &Deployed,
    run: &SourceRun,
) -> Result<Images, Failure> {
    let mut images = Images::default();
    if project.builds.is_empty() {
        return Ok(images);
    }
    let builds = project.builds.iter().flat_map(|build| build.bases.iter().chain([build]));
    let problems = builds.filter_map(|build| Some(build.origin.problem(refusal(build, run.allows_build)?)));
    undeployable(project, exit::INVALID, problems.collect())?;
    let nodes = nodes(context).await?;
    for build in &project.builds {
        let architectures = architectures(project, build, &nodes);
        let owned = build.clone();
        // The builder gives the better error for a file that cannot be read.
        let digest =
            tokio::task::spawn_blocking(move || inputs::digest(&owned)).await.ok().and_then(Result::ok);
        let inputs = digest.map(|digest| format!("{} {architectures} {digest}", run.salt));
        let reference = match inputs.as_deref().and_then(|inputs| reusable(build, deployed, inputs)) {
            Some(image) if images::exists(&context.client, project.namespace.as_str(), image).await? => {
                say(&format!("service {} keeps its image: its build inputs have not changed", build.service));
                images.refer(build, image);
                image.to_owned()
            }
            _ => {
                let built = Box::pin(provide(context, project, build, &architectures)).await?;
                let reference = name(context, project, deployed, build, &built).await?;
                images.add(build, built, reference.clone());
                reference
            }
        };
        if let Some(inputs) = inputs {
            let labels = images.labels.entry(build.job.clone()).or_default();
            labels.insert(label(build), fingerprint(&inputs, &reference));
        }
    }
    Ok(images)
}

/// Why a source may not run this build.
fn refusal(build: &Build, allows_build: bool) -> Option<&'static str> {
    let is_local = |context: &str| Path::new(context).is_absolute();
    let has_remote_context = !is_local(&build.context)
        || build.additional_contexts.values().any(|one| !is_local(one) && !one.starts_with(IMAGE_CONTEXT));
    let joins_network = !matches!(build.network.as_deref(), None | Some("" | "default" | "none"));
    let rules = [
        (
            !allows_build,
            "this source may not build images: update it with --allow-build, or use a registry image",
        ),
        (
            has_remote_context,
            "a source cannot build from a remote context: use a directory of the repository",
        ),
        (joins_network, "a source's build cannot join a network of the node: remove build.network"),
        (!build.ssh.is_empty(), "a source's build has no SSH agent or keys: remove build.ssh"),
    ];
    rules.into_iter().find_map(|(applies, why)| applies.then_some(why))
}

/// The job label that records what an image was built from. A change of job labels replaces no task.
fn label(build: &Build) -> String {
    format!("quorate.build.{}", build.container)
}

/// It covers the image too, so that one that was set by hand does not pass for the result of the inputs.
fn fingerprint(inputs: &str, image: &str) -> String {
    let mut checksum = Checksum::default();
    checksum.update(format!("{inputs} {image}").as_bytes());
    format!("{:.32}", checksum.hex())
}

/// The deployed image, if it was built from these inputs and the file does not ask for a fresh build.
fn reusable<'a>(build: &Build, deployed: &'a Deployed, inputs: &str) -> Option<&'a str> {
    let wants_fresh = build.bases.iter().chain([build]).any(|one| one.no_cache || one.pull);
    let spec = deployed.spec(build.job.as_str()).filter(|_| !wants_fresh)?;
    let image = spec.containers.get(&build.container)?.image.as_deref()?;
    (*spec.labels.get(&label(build))? == fingerprint(inputs, image)).then_some(image)
}

/// The build with a tag of its namespace in place of the file's, which could replace any image of the node.
fn confined(project: &Project, build: &Build) -> Build {
    let tag = |one: &Build| {
        format!("{PREFIX}{}/{}:{BUILD_CACHE_TAG}", project.namespace, job_name(&project.name, &one.service))
    };
    let confine = |one: &Build| {
        let mut confined = Build { image: tag(one), tags: Vec::new(), cache_from: Vec::new(), ..one.clone() };
        for context in confined.additional_contexts.values_mut() {
            let image = context.strip_prefix(IMAGE_CONTEXT).unwrap_or_default();
            let base = build.bases.iter().find(|base| base.image == image);
            if let Some(base) = base {
                *context = format!("{IMAGE_CONTEXT}{}", tag(base));
            }
        }
        confined
    };
    Build { bases: build.bases.iter().map(confine).collect(), ..confine(build) }
}

async fn provide(
    context: &Context,
    project: &Project,
    build: &Build,
    nodes: &Architectures,
) -> Result<Built, Failure> {
    if !build.cache_from.is_empty() {
        warn(&context.global, &format!("service {}: a source's build ignores cache_from", build.service));
    }
    let no_engine =
        || failed(build, "this node lacks the docker command, or its engine does not respond").local();
    let builder = Builder { logs_output: true, ..Builder::new(context, Source::Build, Vec::new()).await };
    if builder.default_platform.is_none() {
        return Err(no_engine());
    }
    let own = confined(project, build);
    let mut previous = Vec::new();
    for one in [&own].into_iter().chain(&own.bases) {
        previous.extend(LocalImage::inspect(&one.image).await.ok().and_then(Result::ok));
    }
    let built = Box::pin(builder.provide(&own, nodes)).await;
    if built.is_err() && engine::default_platform().await.is_none() {
        return Err(no_engine());
    }
    for image in previous {
        engine::remove_if_dangling(&image.id).await;
    }
    built
}

#[cfg(test)]
mod tests {
    use quorate_compose::Options;

    use super::super::arguments::Arguments;
    use super::*;

    fn project(build: &str) -> Project {
        let checkout = tempfile::tempdir().unwrap();
        let options = Options { working_directory: checkout.path().to_owned(), ..Options::default() };
        let text = format!("name: shop\nservices:\n  web: {{image: 'nginx:1', build: {build}}}");
        quorate_compose::load_text("compose.yaml", &text, &options).unwrap()
    }

    #[test]
    fn a_build_needs_permission_and_stays_within_its_repository() {
        let refused =
            |build: &str, is_allowed| refusal(&project(build).builds[0], is_allowed).unwrap_or_default();
        assert_eq!(refused("{context: ., network: none}", true), "");
        assert!(refused(".", false).contains("--allow-build"));
        for (build, why) in [
            ("{context: ., network: host}", "build.network"),
            ("{context: ., network: 'container:db'}", "build.network"),
            ("{context: ., ssh: [default]}", "build.ssh"),
            ("'https://git.test/shop.git'", "remote context"),
            ("{context: ., additional_contexts: {lib: 'https://git.test/lib.git'}}", "remote context"),
        ] {
            assert!(refused(build, true).contains(why), "{build}");
        }
    }

    #[test]
    fn the_engine_gets_none_of_the_files_tags() {
        let project = project("{context: ., tags: ['nginx:2'], cache_from: ['nginx:3']}");
        let flags = Arguments::of(&confined(&project, &project.builds[0]), true).unwrap().flags.join(" ");
        assert!(flags.contains("--tag=quorate.internal/default/shop-web:build-cache"), "{flags}");
        assert!(!flags.contains("nginx"), "{flags}");
    }

    #[test]
    fn only_the_image_that_the_same_inputs_gave_is_reused() {
        let project = project(".");
        let build = &project.builds[0];
        let labelled_for = |image: &str| {
            let mut spec = project.services[0].spec.clone();
            spec.labels.insert(label(build), fingerprint("one", image));
            Deployed(vec![spec])
        };
        let deployed = labelled_for("nginx:1");
        assert_eq!(reusable(build, &deployed, "one"), Some("nginx:1"));
        assert_eq!(reusable(build, &deployed, "two"), None);
        assert_eq!(reusable(&Build { pull: true, ..build.clone() }, &deployed, "one"), None);
        assert_eq!(reusable(build, &labelled_for("other:1"), "one"), None);
    }
}
