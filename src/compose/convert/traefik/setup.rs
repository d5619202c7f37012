//! What a project shows of its own Traefik: the version and the static configuration.

use std::path::{Path, PathBuf};

use crate::convert::Context;
use crate::convert::machine::{has_host_network, program};
use crate::report::Report;
use crate::tree::Node;

const FILE_NAMES: [&str; 3] = ["traefik.toml", "traefik.yaml", "traefik.yml"];
/// The first version whose labels can name a server by its URL.
const MIN_VERSION: (u32, u32) = (3, 4);
/// The change that an older one needs.
pub(super) const UPGRADE: &str = "use Traefik 3.4 or later";

/// A service that runs Traefik.
pub(in crate::convert) struct Setup<'a> {
    pub(super) name: &'a str,
    pub(super) service: &'a Node,
    /// False if its configuration file has no Docker or Swarm provider.
    pub(in crate::convert) discovers: bool,
    /// Whether it is known to serve containers without `traefik.enable`.
    pub(super) exposes_by_default: bool,
    /// `None` unless the image's tag says.
    pub(super) is_recent: Option<bool>,
    /// The parts of the names of its settings, without those that are `false`.
    keys: Vec<String>,
}

impl<'a> Setup<'a> {
    pub(in crate::convert) fn read(cx: &Context<'_>, name: &'a str, service: &'a Node) -> Self {
        let program = program(service);
        let settings = program.traefik_settings();
        // Traefik ignores its flags if it finds a file.
        let file = configuration(cx, service, settings.get("configfile").copied());
        let keys: Vec<String> = match &file {
            Some(text) => text.lines().flat_map(keys_of_line).collect(),
            None => {
                let set = settings.iter().filter(|(_, value)| **value != "false");
                set.flat_map(|(key, _)| key.split('.')).map(str::to_owned).collect()
            }
        };
        let (image, tag) = program.image_name_and_tag();
        let has_own_version = image == "traefik" && service.get("build").is_none();
        Self {
            name,
            service,
            discovers: file.as_ref().is_none_or(|text| text.contains("docker") || text.contains("swarm")),
            exposes_by_default: file.is_none() && program.traefik_needs_enabling() == Some(false),
            is_recent: version(tag).filter(|_| has_own_version).map(|version| version >= MIN_VERSION),
            keys,
        }
    }

    pub(super) fn has_key(&self, key: &str) -> bool {
        self.keys.iter().any(|known| known == key)
    }

    /// The change without which Traefik would not serve labels on its own container as it serves them on the sites'.
    pub(super) fn required_change(&self, cx: &Context<'a>) -> Option<&'static str> {
        let sees_itself =
            program(self.service).has_socket || cx.machine.has_tool_beside(cx.host_of(self.name));
        if self.has_key("swarm") || self.has_key("swarmmode") {
            Some("use Traefik 3.4 or later with the Docker provider instead of Swarm's")
        } else if self.is_recent == Some(false) {
            Some(UPGRADE)
        } else if self.has_key("constraints") {
            Some("remove the provider's constraints")
        } else if has_host_network(self.service) {
            Some("publish its ports instead of using the host's network")
        } else if !sees_itself {
            Some("mount the Docker socket in it")
        } else {
            None
        }
    }
}

/// The major and minor version in a tag. One without a minor version follows the newest.
fn version(tag: &str) -> Option<(u32, u32)> {
    let mut numbers = tag.trim_start_matches('v').split(['.', '-']).map(|part| part.parse().ok());
    Some((numbers.next()??, numbers.next().flatten().unwrap_or(u32::MAX)))
}

/// The parts of the key in a line of YAML or TOML.
fn keys_of_line(line: &str) -> Vec<String> {
    let (key, value) = line.split_once([':', '=']).unwrap_or((line, ""));
    // An inline mapping has further keys.
    let keys = if value.contains('{') { line } else { key };
    let parts = keys.split(|c: char| !c.is_ascii_alphanumeric());
    parts.filter(|_| value.trim() != "false").map(str::to_owned).collect()
}

/// The static configuration in lower case and without comments, if it is a file of the project.
fn configuration(cx: &Context<'_>, service: &Node, named: Option<&str>) -> Option<String> {
    let usual =
        ["/etc/traefik", "/"].into_iter().flat_map(|dir| FILE_NAMES.map(|name| Path::new(dir).join(name)));
    let source_of = |path: PathBuf| {
        let mounts = service.at("volumes").items().iter().filter(|mount| mount.at("source").relative);
        let mut sources = mounts.filter_map(|mount| {
            let inner = path.strip_prefix(mount.at("target").text()).ok()?;
            Some(Path::new(mount.at("source").text()).iter().chain(inner).collect::<PathBuf>())
        });
        sources.find(|source| cx.files.is_file(source))
    };
    let source = named.map(PathBuf::from).into_iter().chain(usual).find_map(source_of)?;
    // The mount reports a file that cannot be read.
    let bytes = cx.files.content(&source, service, &mut Report::default())?;
    let text = String::from_utf8_lossy(&bytes).to_ascii_lowercase();
    Some(text.lines().filter_map(|line| line.split('#').next()).collect::<Vec<_>>().join("\n"))
}
