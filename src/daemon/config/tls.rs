//! The `tls` settings of a daemon.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use quorate_daemon_shared::addresses;
use quorate_jobfile::document::fields;
use quorate_model::Name;
use quorate_pki::{Mode, Security};

use super::layers::{Layers, list};
use crate::error::Error;

/// Parsed without touching the files, which may not exist yet.
#[derive(Debug)]
pub struct TlsSettings {
    /// The security mode.
    pub mode: Mode,
    /// The directory with the key and the certificates.
    pub dir: PathBuf,
    api_names: Vec<String>,
    /// The operator's certificate and key.
    api_certificate: Option<(PathBuf, PathBuf)>,
}

impl TlsSettings {
    pub(super) fn read(layers: &mut Layers, data_dir: Option<&Path>) -> Self {
        let mode =
            layers.get("tls.mode", |node| fields::text(node)?.parse::<Mode>().map_err(|why| why.to_string()));
        let [dir, cert, key] = ["tls.dir", "tls.api_cert", "tls.api_key"]
            .map(|key| layers.get(key, fields::text).map(PathBuf::from));
        match (&cert, &key) {
            (Some(_), None) => layers.refuse("tls.api_cert", "tls.api_key must also be set"),
            (None, Some(_)) => layers.refuse("tls.api_key", "tls.api_cert must also be set"),
            _ => {}
        }
        let api_names = layers
            .get("tls.api_names", |node| list(node)?.iter().map(|name| addresses::host(name)).collect());
        Self {
            mode: mode.unwrap_or_default(),
            dir: dir.or_else(|| Some(data_dir?.join("tls"))).unwrap_or_default(),
            api_names: api_names.unwrap_or_default(),
            api_certificate: cert.zip(key),
        }
    }

    /// Loads the credentials of the daemon called `name`.
    pub(crate) fn open(&self, name: &Name) -> Result<Security, Error> {
        let invalid = |error: &dyn Display| Error::invalid(error.to_string());
        let security = self.mode.load(&self.dir).map_err(|error| invalid(&error))?;
        let Some(tls) = security.tls() else {
            return match self.api_certificate {
                Some(_) => {
                    Err(invalid(&format!("tls.api_cert needs tls.mode mtls, but the mode is {}", self.mode)))
                }
                None => Ok(security),
            };
        };
        if let Some(other) = tls.identity().filter(|identity| identity.name != name.as_str()) {
            let message =
                format!("the certificate in {} belongs to {}, not {name}", self.dir.display(), other.name);
            return Err(invalid(&message).hint("correct node.name or tls.dir"));
        }
        tls.add_names(&self.api_names).map_err(|error| invalid(&error))?;
        if let Some((cert, key)) = &self.api_certificate {
            tls.set_api_certificate(cert, key).map_err(|error| invalid(&error))?;
        }
        Ok(security)
    }
}
