//! Which images are private, and to whom. This is a file format.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;

use quorate_base::Mono;
use quorate_model::Name;
use quorate_model::image::PREFIX;
use serde::{Deserialize, Serialize};

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Record {
    /// By ID, the images that took a job's secret to pull.
    pub(super) private: BTreeMap<String, Private>,
    /// The pulls in progress whose images others must not get.
    pub(super) pulls: Vec<Pull>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Private {
    /// Those that have shown that they can get it.
    pub(super) namespaces: BTreeSet<String>,
    /// Whether an earlier agent pulled it, without checking that the secret was needed.
    pub(super) presumed: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Pull {
    pub(super) reference: String,
    /// Whether it needs a job's secret.
    pub(super) private: bool,
    /// Whether it is for another platform than the node's.
    pub(super) foreign: bool,
    /// The IDs of the images that the node had before.
    pub(super) before: BTreeSet<String>,
    /// What the reference resolved to before.
    pub(super) previous: Option<String>,
    #[serde(skip)]
    pub(super) running: Weak<()>,
    #[serde(skip)]
    pub(super) abandoned_at: Option<Mono>,
}

impl Pull {
    /// Whether the image with this ID is private if this pull brought it.
    pub(super) fn is_new_private(&self, id: &str) -> bool {
        self.private && !self.before.contains(id)
    }

    /// Whether it was cancelled, or began before the agent's start.
    pub(super) fn is_abandoned(&self) -> bool {
        self.running.strong_count() == 0
    }
}

/// The namespace in the name of an uploaded image.
pub(super) fn uploader(name: &str) -> Option<&str> {
    name.strip_prefix(PREFIX)?.split('/').next()
}

impl Record {
    /// Whether a namespace, or anyone, may use the image with this ID and these tags and digests.
    pub(super) fn permits(&self, id: &str, names: &[&str], namespace: Option<&Name>) -> bool {
        let is_asker = |other: &str| namespace.is_some_and(|own| own.as_str() == other);
        if names.iter().filter_map(|name| uploader(name)).any(is_asker) {
            return true;
        }
        match self.private.get(id) {
            Some(private) => private.namespaces.iter().any(|other| is_asker(other)),
            // The engine names an image only at the end of its pull.
            None if names.is_empty() => !self.pulls.iter().any(|pull| pull.is_new_private(id)),
            // Uploading a copy of a public image takes it from nobody.
            None => names.iter().any(|name| uploader(name).is_none()),
        }
    }

    /// Lets a namespace use a private image. Returns whether that is a change.
    pub(super) fn grant(&mut self, id: &str, namespace: &Name) -> bool {
        self.private.get_mut(id).is_some_and(|private| private.namespaces.insert(namespace.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_is_for_those_who_uploaded_it_or_could_pull_it() {
        let [shop, eve] = ["shop", "eve"].map(|name| name.parse::<Name>().unwrap());
        let mut record = Record::default();
        record.private.insert("private".to_owned(), Private::default());
        assert!(record.grant("private", &shop) && !record.grant("other", &shop));
        let uploaded = "quorate.internal/shop/web:0a";
        for (id, names, expected) in [
            ("other", &[uploaded][..], [true, false, false]),
            ("other", &[uploaded, "quorate.internal/eve/copy:0a"], [true, true, false]),
            ("other", &[uploaded, "nginx:1"], [true, true, true]),
            ("other", &[], [true, true, true]),
            ("private", &["r.test/web:1"], [true, false, false]),
            ("private", &[], [true, false, false]),
        ] {
            let permitted = [Some(&shop), Some(&eve), None].map(|asker| record.permits(id, names, asker));
            assert_eq!(permitted, expected, "{id} {names:?}");
        }
    }
}
