//! Finds the engine of the user's Docker context, as rootless Docker sets one up.

use std::path::{Path, PathBuf};

use quorate_pki::Checksum;
use serde_json::Value;

/// The socket of the current context. `None` leaves the choice to `DOCKER_HOST` and the standard path.
///
/// # Errors
/// The context cannot be used. The text says why.
pub(super) fn socket() -> Result<Option<PathBuf>, String> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    // As for the Docker client, this outweighs any context.
    if variable("DOCKER_HOST").is_some() {
        return Ok(None);
    }
    let standard = || std::env::home_dir().map(|home| home.join(".docker"));
    match variable("DOCKER_CONFIG").map(PathBuf::from).or_else(standard) {
        Some(directory) => socket_in(&directory, variable("DOCKER_CONTEXT")),
        None => Ok(None),
    }
}

fn read_json(path: &Path) -> Option<Value> {
    serde_json::from_slice(&std::fs::read(path).ok()?).ok()
}

fn socket_in(directory: &Path, chosen: Option<String>) -> Result<Option<PathBuf>, String> {
    let current = || Some(read_json(&directory.join("config.json"))?["currentContext"].as_str()?.to_owned());
    let Some(name) = chosen.or_else(current).filter(|name| !name.is_empty() && name != "default") else {
        return Ok(None);
    };
    let mut checksum = Checksum::default();
    checksum.update(name.as_bytes());
    let context = read_json(&directory.join("contexts/meta").join(checksum.hex()).join("meta.json"));
    let host = context.as_ref().and_then(|context| context["Endpoints"]["docker"]["Host"].as_str());
    let host = host.ok_or_else(|| format!("Docker context {name:?} does not exist"))?;
    // A remote context is often a production machine, and could not mount this one's files.
    let path = host
        .strip_prefix("unix://")
        .ok_or_else(|| format!("Docker context {name:?} is on another machine"))?;
    Ok(Some(path.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add_context(directory: &Path, name: &str, host: &str) {
        let mut checksum = Checksum::default();
        checksum.update(name.as_bytes());
        let meta = directory.join("contexts/meta").join(checksum.hex());
        std::fs::create_dir_all(&meta).unwrap();
        let context = serde_json::json!({"Name": name, "Endpoints": {"docker": {"Host": host}}});
        std::fs::write(meta.join("meta.json"), context.to_string()).unwrap();
    }

    #[test]
    fn the_variable_outweighs_the_current_context_and_only_a_local_one_is_used() {
        let directory = tempfile::tempdir().unwrap();
        let socket = |chosen: Option<&str>| socket_in(directory.path(), chosen.map(str::to_owned));
        assert_eq!(socket(None), Ok(None));
        add_context(directory.path(), "rootless", "unix:///run/user/1000/docker.sock");
        add_context(directory.path(), "production", "ssh://root@node.test");
        std::fs::write(directory.path().join("config.json"), r#"{"currentContext": "rootless"}"#).unwrap();
        assert_eq!(socket(None), Ok(Some("/run/user/1000/docker.sock".into())));
        assert_eq!(socket(Some("default")), Ok(None));
        assert!(socket(Some("production")).unwrap_err().ends_with("is on another machine"));
        assert!(socket(Some("absent")).unwrap_err().ends_with("does not exist"));
    }
}
