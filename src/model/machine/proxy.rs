//! Recognizes reverse proxies that read container addresses from the engine's socket.
//!
//! The engine knows no address of a task on the overlay, so such a proxy cannot find its sites by itself.

use std::{collections::BTreeMap, fmt};

use super::is_engine_socket;
use crate::{ContainerSpec, JobSpec, Volume};

/// A job label with the value `false`: the service needs nothing of the other containers on its machine.
pub const ONE_MACHINE_LABEL: &str = "quorate.one-machine";

/// A proxy that discovers containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Proxy {
    /// Traefik with its Docker or Swarm provider.
    Traefik,
    /// nginx-proxy, or the docker-gen that configures it.
    NginxProxy,
    /// caddy-docker-proxy.
    CaddyDockerProxy,
}

/// What a container shows of its program. Both a Compose service and a job can be described so.
#[derive(Debug, Clone, Default)]
pub struct Program<'a> {
    /// The image's reference.
    pub image: &'a str,
    /// The entry point and the arguments.
    pub words: Vec<&'a str>,
    /// The environment.
    pub env: BTreeMap<&'a str, &'a str>,
    /// The labels of the container and of its service.
    pub labels: BTreeMap<&'a str, &'a str>,
    /// Whether it mounts the engine's socket.
    pub has_socket: bool,
}

impl<'a> Program<'a> {
    /// Describes a container of a job.
    #[must_use]
    pub fn of(spec: &'a JobSpec, container: &'a ContainerSpec) -> Self {
        let pair = |(key, value): (&'a String, &'a String)| (key.as_str(), value.as_str());
        let mut volumes = container.mounts.iter().filter_map(|mount| spec.volumes.get(&mount.volume));
        Self {
            image: container.image.as_deref().unwrap_or_default(),
            words: container.command.iter().chain(&container.args).map(String::as_str).collect(),
            env: container.env.iter().map(pair).collect(),
            labels: container.options.container_labels.iter().chain(&spec.labels).map(pair).collect(),
            has_socket: volumes
                .any(|volume| matches!(volume, Volume::Bind { source } if is_engine_socket(source))),
        }
    }

    /// The last segment of the image's repository, and its tag, which may be empty.
    #[must_use]
    pub fn image_name_and_tag(&self) -> (&'a str, &'a str) {
        let tagged = self.image.split('@').next().unwrap_or_default();
        let last = tagged.rsplit('/').next().unwrap_or_default();
        last.split_once(':').unwrap_or((last, ""))
    }

    /// Traefik's static settings from flags and variables, by their dotted names in lower case.
    #[must_use]
    pub fn traefik_settings(&self) -> BTreeMap<String, &'a str> {
        let variables = self.env.iter().filter_map(|(name, value)| {
            Some((name.strip_prefix("TRAEFIK_")?.to_ascii_lowercase().replace('_', "."), *value))
        });
        // A shell may get the whole command as one word.
        let flags = self.words.iter().flat_map(|word| word.split_whitespace()).filter_map(|word| {
            let flag = word.strip_prefix("--")?;
            let (name, value) = flag.split_once('=').unwrap_or((flag, "true"));
            Some((name.to_ascii_lowercase(), value))
        });
        variables.chain(flags).collect()
    }

    /// Whether it has the engine's socket, or an address at which another container passes that on.
    #[must_use]
    pub fn reaches_engine(&self) -> bool {
        self.has_socket
            || self.env.contains_key("DOCKER_HOST")
            || self.traefik_settings().contains_key("providers.docker.endpoint")
    }

    /// The proxy that it is. One that reaches the socket through another container counts too.
    #[must_use]
    pub fn proxy(&self) -> Option<Proxy> {
        let (name, _) = self.image_name_and_tag();
        let reaches_engine = self.reaches_engine();
        let settings = self.traefik_settings();
        let enables = |provider: &str| {
            settings.get(provider) != Some(&"false") && settings.keys().any(|key| key.starts_with(provider))
        };
        // Its providers are then in a file.
        let may_discover = name == "traefik" && !settings.keys().any(|key| key.starts_with("providers."));
        if enables("providers.docker") || enables("providers.swarm") || may_discover {
            Some(Proxy::Traefik)
        } else if reaches_engine && matches!(name, "nginx-proxy" | "docker-gen") {
            Some(Proxy::NginxProxy)
        } else if name == "caddy-docker-proxy" || (reaches_engine && self.words.contains(&"docker-proxy")) {
            Some(Proxy::CaddyDockerProxy)
        } else {
            None
        }
    }

    /// Whether a Traefik ignores the container unless its label enables it. `None` if no flag or variable says.
    #[must_use]
    pub fn traefik_needs_enabling(&self) -> Option<bool> {
        let settings = self.traefik_settings();
        let exposes = settings.iter().find(|(key, _)| key.ends_with(".exposedbydefault"));
        let has_provider = settings.keys().any(|key| key.starts_with("providers."));
        has_provider.then(|| exposes.is_some_and(|(_, value)| !is_true(value)))
    }

    /// The value of the label `traefik.enable`.
    #[must_use]
    pub fn traefik_enabled(&self) -> Option<bool> {
        let label = self.labels.iter().find(|(key, _)| key.eq_ignore_ascii_case("traefik.enable"));
        label.map(|(_, value)| is_true(value))
    }

    /// Whether the container asks the program `proxy` to serve it.
    #[must_use]
    pub fn is_site_of(&self, proxy: &Self) -> bool {
        match proxy.proxy() {
            Some(Proxy::Traefik) => self.traefik_enabled().unwrap_or_else(|| {
                self.labels.keys().any(|key| is_traefik_label(key))
                    && proxy.traefik_needs_enabling() != Some(true)
            }),
            Some(Proxy::NginxProxy) => self.env.keys().any(|name| name.starts_with("VIRTUAL_HOST")),
            // Only this template asks for addresses. A label that names the service works.
            Some(Proxy::CaddyDockerProxy) => {
                self.labels.values().any(|value| value.contains("{{") && value.contains("upstreams"))
            }
            None => false,
        }
    }
}

/// Whether Traefik reads a label.
#[must_use]
pub fn is_traefik_label(key: &str) -> bool {
    key.split_once('.').is_some_and(|(first, _)| first.eq_ignore_ascii_case("traefik"))
}

/// Whether Traefik reads a value as true.
#[must_use]
pub fn is_true(value: &str) -> bool {
    ["true", "t", "1"].iter().any(|word| value.trim().eq_ignore_ascii_case(word))
}

impl Proxy {
    /// How to have the gateway serve the sites of the proxy that runs as `service`.
    #[must_use]
    pub fn replacement(self, service: &str) -> String {
        match self {
            Self::Traefik => format!("remove {service}, so that the gateway serves Traefik's labels"),
            Self::NginxProxy | Self::CaddyDockerProxy => {
                format!("remove {service}, and give each site `x-quorate: {{routes: [{{host: HOST}}]}}`")
            }
        }
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Traefik => "Traefik",
            Self::NginxProxy => "nginx-proxy",
            Self::CaddyDockerProxy => "caddy-docker-proxy",
        })
    }
}
