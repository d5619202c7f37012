//! A service's `build`, with what it takes from the rest of the project: secrets, and the images of other services.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_jobfile::sops;
use quorate_model::secret::{DataKind, MAX_ENV_BYTES};
use quorate_model::{Name, dependency::start_order};

use super::{Context, build_paths, encrypted};
use crate::decrypt;
use crate::project::{Build, BuildSecret};
use crate::tree::Node;

const SERVICE_PREFIX: &str = "service:";
const MAX_BASES: usize = 32;

/// The image of a service that names none.
pub(super) fn default_image(cx: &Context<'_>, service: &str) -> String {
    format!("{}-{}", cx.model.name, service.to_ascii_lowercase())
}

/// Plaintext reaches the builder in a variable, so that it is never in a file.
fn secret_file(cx: &mut Context<'_>, declared: &Node) -> BuildSecret {
    let file = declared.at("file");
    cx.files.admit(Path::new(file.text()), file, cx.report);
    let content = match encrypted::read(cx, DataKind::Secret, declared) {
        None => return BuildSecret::File(file.text().to_owned()),
        Some(Err(why)) => return BuildSecret::Missing(why),
        Some(Ok(content)) => content,
    };
    match String::from_utf8(content) {
        Ok(text) if text.len() <= MAX_ENV_BYTES && !text.contains('\0') => BuildSecret::Value(text),
        _ => {
            let limit = MAX_ENV_BYTES >> 10;
            let why = format!(
                "an encrypted build secret must be text of at most {limit} KiB: split it, or use Base64"
            );
            BuildSecret::Missing(file.origin.problem(why).to_string())
        }
    }
}

fn secrets(cx: &mut Context<'_>, build: &Node) -> BTreeMap<String, BuildSecret> {
    let model = cx.model;
    let secret = |item: &Node| {
        let name = item.at("source").text();
        let declared = model.find("secrets", name);
        let source = match (declared.get("file"), declared.entry("content"), declared.get("environment")) {
            (Some(_), _, _) => secret_file(cx, declared),
            (None, Some(content), _) if sops::is_undecryptable(content.text()) => {
                BuildSecret::Missing(decrypt::refusal(&format!("secret {name}")))
            }
            (None, Some(content), _) => BuildSecret::Value(content.text().to_owned()),
            (None, None, Some(variable)) => {
                BuildSecret::Missing(format!("variable {} of secret {name} is not set", variable.text()))
            }
            (None, None, None) => {
                BuildSecret::Missing(format!("secret {name} needs a file or an environment variable"))
            }
        };
        (item.get("target").map_or(name, Node::text).to_owned(), source)
    };
    // `compose build` loads without the keys, and must not put ciphertext into an image.
    let locked = build.at("args").entries().filter(|(_, value)| sops::is_undecryptable(value.text()));
    let locked = locked.map(|(name, _)| (name.to_owned(), BuildSecret::Missing(decrypt::refusal(name))));
    build.at("secrets").items().iter().map(secret).chain(locked).collect()
}

/// The image that a service's build is tagged as.
fn image_of(cx: &Context<'_>, service: &str) -> String {
    let named = cx.model.find("services", service).get("image");
    named.map_or_else(|| default_image(cx, service), |image| image.text().to_owned())
}

/// The further contexts, with each service replaced by its image.
fn additional_contexts(cx: &Context<'_>, build: &Node) -> BTreeMap<String, String> {
    let mut contexts = build.at("additional_contexts").pairs();
    for context in contexts.values_mut() {
        if let Some(service) = context.strip_prefix(SERVICE_PREFIX) {
            *context = format!("docker-image://{}", image_of(cx, service));
        }
    }
    contexts
}

/// The builds of the services whose images a build uses as contexts, each after its own. Those need not be selected.
pub(super) fn bases<'a>(cx: &mut Context<'a>, name: &'a str, container: &Name) -> Vec<Build> {
    let model = cx.model;
    let contexts = |service: &str| model.find("services", service).at("build.additional_contexts");
    let mut names = vec![name];
    let mut uses: Vec<Vec<usize>> = Vec::new();
    while let Some(user) = names.get(uses.len()).copied() {
        let mut used = Vec::new();
        for context in contexts(user).children() {
            let Some(base) = context.text().strip_prefix(SERVICE_PREFIX) else { continue };
            if model.root.at("services").entry(base).is_none() {
                cx.report.error(context, format!("there is no service {base}"));
            } else if let Some(known) = names.iter().position(|known| *known == base) {
                used.push(known);
            } else if names.len() > MAX_BASES {
                cx.report
                    .error(context, format!("a build may use the images of at most {MAX_BASES} services"));
                return Vec::new();
            } else {
                used.push(names.len());
                names.push(base);
            }
        }
        uses.push(used);
    }
    let order = start_order([0], |index: usize| uses[index].iter().copied());
    let services = order
        .into_iter()
        .filter(|index| *index != 0)
        .map(|index| (names[index], model.find("services", names[index])));
    let built = services.filter(|(_, service)| service.get("build").is_some());
    built.map(|(name, service)| of(cx, name, service, container.clone())).collect()
}

/// The build of a service, without its bases.
pub(super) fn of<'a>(cx: &mut Context<'a>, name: &'a str, service: &Node, container: Name) -> Build {
    let build = service.at("build");
    build_paths::confine(cx, build);
    let platforms = build.at("platforms").items();
    let platform = service.get("platform").or(platforms.first().filter(|_| platforms.len() == 1));
    let text = |key: &str| build.get(key).map(|node| node.text().to_owned());
    let extra_hosts = build.at("extra_hosts").items().iter();
    Build {
        service: name.to_owned(),
        job: cx.job_of(name),
        container,
        image: image_of(cx, name),
        context: build.at("context").text().to_owned(),
        dockerfile: text("dockerfile"),
        dockerfile_inline: text("dockerfile_inline"),
        args: build.at("args").pairs(),
        target: text("target"),
        labels: build.at("labels").pairs(),
        network: text("network"),
        platform: platform.map(|node| node.text().to_owned()),
        cache_from: build.at("cache_from").strings(),
        extra_hosts: extra_hosts.map(|host| host.text().replacen('=', ":", 1)).collect(),
        tags: build.at("tags").strings(),
        shm_size: build.at("shm_size").int().and_then(|bytes| bytes.try_into().ok()),
        additional_contexts: additional_contexts(cx, build),
        bases: Vec::new(),
        ssh: build.at("ssh").pairs(),
        secrets: secrets(cx, build),
        no_cache: build.at("no_cache").is(true),
        pull: build.at("pull").is(true),
        origin: build.origin.clone(),
    }
}
