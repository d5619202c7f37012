//! The contexts file: saved connection settings for named clusters.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use clap_complete::CompletionCandidate;
use quorate_daemon_shared::user_files;
use quorate_jobfile::document::did_you_mean;
use quorate_model::Name;
use quorate_pki::Mode;
use serde::{Deserialize, Serialize};

use super::failure::Failure;
use crate::cli::exit;

pub(super) const MAX_BYTES: u64 = 1 << 20;

/// The names of the saved contexts, for shell completion.
pub(crate) fn candidates() -> Vec<CompletionCandidate> {
    let contexts = Contexts::load().unwrap_or_default();
    contexts.names().map(CompletionCandidate::new).collect()
}

/// Contents of `contexts.toml`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Contexts {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) current: Option<String>,
    #[serde(default)]
    pub(crate) contexts: BTreeMap<String, Saved>,
}

/// Connection settings for one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Saved {
    /// Managers, `host:port`.
    #[serde(default)]
    pub(crate) managers: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) namespace: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) security: Option<String>,
    /// PEM root certificates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ca: Option<String>,
    /// An access token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) token: Option<String>,
    /// A PEM client certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cert: Option<String>,
    /// Its PEM private key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<String>,
    /// Whether commands update `managers` and `ca` from the cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) refresh: bool,
    /// Whether `managers` are the only way to the cluster, whose own addresses are out of reach.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) balanced: bool,
    /// A node on this machine, which knows managers that joined since the last refresh.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) node_dir: Option<PathBuf>,
}

/// Path of the contexts file, or `None` if the user has no home directory.
fn path() -> Option<PathBuf> {
    Some(user_files::user_dir("XDG_CONFIG_HOME", ".config")?.join("contexts.toml"))
}

/// Parses TOML. An error does not quote the line, which may contain a credential.
pub(crate) fn parse<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, String> {
    toml::from_str(text).map_err(|error| {
        let before = text.bytes().take(error.span().map_or(0, |span| span.start));
        format!(
            "TOML parse error at line {}: {}",
            before.filter(|byte| *byte == b'\n').count() + 1,
            error.message()
        )
    })
}

impl Contexts {
    /// Loads the contexts file. A missing file is treated as empty.
    pub(crate) fn load() -> Result<Self, Failure> {
        path().map_or_else(|| Ok(Self::default()), |path| Self::read(&path))
    }

    fn read(path: &Path) -> Result<Self, Failure> {
        let broken = |why: String| {
            Failure::new(exit::INVALID, format!("{}: {}", path.display(), why.trim_end()))
                .hint("fix or delete the file; quorate context set NAME creates a new one")
        };
        let text = match fs::metadata(path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Self::default()),
            Ok(found) if found.len() > MAX_BYTES => return Err(broken("is larger than 1 MiB".to_owned())),
            _ => fs::read_to_string(path).map_err(|error| broken(format!("cannot be read: {error}")))?,
        };
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        let contexts: Self = parse(&text).map_err(broken)?;
        for (name, saved) in &contexts.contexts {
            saved.check().map_err(|why| broken(format!("contexts.{name}.{why}")))?;
        }
        Ok(contexts)
    }

    /// Changes the file under a lock, so that concurrent commands lose no update.
    pub(crate) fn update<T>(change: impl FnOnce(&mut Self) -> Result<T, Failure>) -> Result<T, Failure> {
        let Some(path) = path() else {
            return Err(Failure::new(
                exit::ERROR,
                "cannot locate the contexts file: set HOME or XDG_CONFIG_HOME",
            ));
        };
        let failed =
            |error| Failure::new(exit::ERROR, format!("{}: cannot be written: {error}", path.display()));
        let dir = path.parent().unwrap_or(&path);
        let lock = user_files::create_private_dir(dir).and_then(|()| fs::File::open(dir)).map_err(failed)?;
        // Some network file systems cannot lock a directory. The write is still atomic there.
        let _ = lock.lock();
        let mut contexts = Self::read(&path)?;
        let result = change(&mut contexts)?;
        contexts.write(&path).map_err(failed)?;
        Ok(result)
    }

    fn write(&self, path: &Path) -> std::io::Result<()> {
        let text = toml::to_string(self).map_err(std::io::Error::other)?;
        if text.len() as u64 > MAX_BYTES {
            return Err(std::io::Error::other("it would be larger than 1 MiB"));
        }
        user_files::write_private(path, &text)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.contexts.keys().map(String::as_str)
    }

    pub(crate) fn get(&self, name: &str) -> Result<&Saved, Failure> {
        self.contexts.get(name).ok_or_else(|| {
            let failure = Failure::new(exit::NOT_FOUND, format!("context {name:?} not found"));
            match did_you_mean(name, self.names()) {
                Some(word) => failure.hint(format!("did you mean {word}?")),
                None => failure.hint("quorate context ls    list the saved contexts"),
            }
        })
    }

    /// Returns the requested context, or the current one.
    pub(crate) fn choose(&self, asked: Option<&str>) -> Result<Saved, Failure> {
        match asked.filter(|name| !name.is_empty()).or(self.current.as_deref()) {
            Some(name) => self.get(name).cloned(),
            None => Ok(Saved::default()),
        }
    }
}

impl Saved {
    /// Adds the managers that the linked node knows, if its directory is readable.
    pub(crate) fn add_managers_of_node(&mut self) {
        for address in self.node_dir.as_deref().map(managers_of_node).unwrap_or_default() {
            if !self.managers.contains(&address) {
                self.managers.push(address);
            }
        }
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        if let Some(namespace) = &self.namespace {
            Name::parse("namespace", namespace).map_err(|invalid| invalid.to_string())?;
        }
        if let Some(security) = &self.security {
            security.parse::<Mode>().map_err(|error| format!("security: {error}"))?;
        }
        Ok(())
    }
}

#[cfg(feature = "server")]
fn managers_of_node(dir: &Path) -> Vec<String> {
    let membership =
        quorate_daemon::node::dir::NodeDir::locate(Some(dir)).ok().and_then(|dir| dir.membership());
    membership.into_iter().flat_map(|membership| membership.managers).map(|manager| manager.api).collect()
}

/// The client-only build does not read a node's directory.
#[cfg(not(feature = "server"))]
fn managers_of_node(_dir: &Path) -> Vec<String> {
    Vec::new()
}

/// `NAME`, `NAME-2`, `NAME-3` and so on.
pub(crate) fn numbered(name: &str) -> impl Iterator<Item = String> + use<> {
    let name = name.to_owned();
    (1..).map(move |number| if number == 1 { name.clone() } else { format!("{name}-{number}") })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Contexts, Failure> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("contexts.toml");
        fs::write(&path, text).unwrap();
        Contexts::read(&path)
    }

    #[test]
    fn the_file_round_trips_and_is_private() {
        use std::os::unix::fs::PermissionsExt as _;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("deep").join("contexts.toml");
        assert_eq!(Contexts::read(&path).unwrap(), Contexts::default());
        let saved =
            Saved { managers: vec!["a:1".into()], namespace: Some("shop".into()), ..Saved::default() };
        let contexts = Contexts {
            current: Some("prod".into()),
            contexts: [("prod".to_owned(), saved), ("dev".to_owned(), Saved::default())].into(),
        };
        contexts.write(&path).unwrap();
        assert_eq!(Contexts::read(&path).unwrap(), contexts);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 1);
    }

    #[test]
    fn an_explicit_context_overrides_the_current_one() {
        let contexts =
            read("current = \"a\"\n[contexts.a]\nmanagers = [\"a:1\"]\n[contexts.b]\nmanagers = [\"b:1\"]\n")
                .unwrap();
        let managers = |asked| contexts.choose(asked).map(|saved| saved.managers);
        assert_eq!(managers(None).unwrap(), ["a:1"]);
        assert_eq!(managers(Some("b")).unwrap(), ["b:1"]);
        assert_eq!(managers(Some("")).unwrap(), ["a:1"]);
        let unknown = managers(Some("bb")).unwrap_err();
        assert_eq!(unknown.exit, 6);
        assert_eq!(Contexts::default().choose(None).unwrap(), Saved::default());
    }

    #[test]
    fn line_endings_and_a_byte_order_mark_make_no_difference() {
        let text = "current = 'a'\n[contexts.a]\nmanagers = ['a:1']\n";
        for variant in [text.replace('\n', "\r\n"), text.replace('\n', "\r"), format!("\u{feff}{text}")] {
            assert_eq!(read(&variant).unwrap().choose(None).unwrap().managers, ["a:1"]);
        }
    }

    #[test]
    fn a_syntax_error_does_not_reveal_a_token() {
        let failure = read("[contexts.a]\ntoken = \"hunter2\n").unwrap_err();
        assert!(
            failure.message().contains("line 2") && !failure.message().contains("hunter2"),
            "{failure:?}"
        );
    }

    #[test]
    fn invalid_files_are_reported() {
        for (text, words) in [
            ("curent = \"a\"\n", "unknown field `curent`"),
            ("[contexts.a]\nmanager = [\"a:1\"]\n", "unknown field `manager`"),
            ("[contexts.a]\nmanagers = \"a:1\"\n", "invalid type"),
            ("[contexts.a]\nnamespace = \"No Name\"\n", "contexts.a.namespace"),
            ("[contexts.a]\nsecurity = \"tls\"\n", "contexts.a.security"),
            ("[contexts.a\n", "TOML parse error"),
        ] {
            let failure = read(text).unwrap_err();
            let shown = failure.to_text(crate::render::Style::plain());
            assert!(failure.exit == 5 && shown.contains(words), "{text}: {shown}");
        }
    }
}
