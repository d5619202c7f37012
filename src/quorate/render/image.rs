//! The copies of images, and registry logins.

use quorate_model::registry::host_of_login;
use quorate_wire::api::{DataObject, ImageCopy};

use super::table::{Align, Column, Keep, column};
use super::words::{ago, or_none};

/// How many digits of a digest tell images apart.
const SHOWN_DIGITS: usize = 12;

pub(crate) const COLUMNS: &[Column<ImageCopy>] = &[
    column("image", "IMAGE", Align::Left, Keep::Always, |one, _| parts(one).0.into()),
    column("digest", "DIGEST", Align::Left, Keep::Until(1), |one, _| or_none(parts(one).1).into()),
    column("platform", "PLATFORM", Align::Left, Keep::Wide, |one, _| or_none(&one.platform).into()),
    column("node", "NODE", Align::Left, Keep::Always, |one, _| or_none(&one.node).into()),
    column("status", "STATUS", Align::Left, Keep::Shorten(20), |one, _| status(one).into()),
];

pub(crate) const LOGIN_COLUMNS: &[Column<DataObject>] = &[
    column("registry", "REGISTRY", Align::Left, Keep::Always, |one, _| {
        host_of_login(&one.name).unwrap_or_default().into()
    }),
    column("author", "SET BY", Align::Left, Keep::Until(2), |one, _| {
        one.versions.last().map_or("", |latest| &latest.created_by).into()
    }),
    column("changed", "CHANGED", Align::Right, Keep::Until(1), |one, now| {
        ago(one.versions.last().and_then(|latest| latest.create_time.as_ref()), now)
    }),
];

/// The name of an image, and the start of its digest.
fn parts(copy: &ImageCopy) -> (&str, &str) {
    let (name, digest) = copy.image.split_once("@sha256:").unwrap_or((&copy.image, ""));
    (name, digest.get(..SHOWN_DIGITS).unwrap_or(digest))
}

fn status(copy: &ImageCopy) -> String {
    match (copy.problem.as_str(), copy.released) {
        ("", false) => "kept".to_owned(),
        ("", true) => "no longer needed".to_owned(),
        (problem, _) => format!("unavailable: {problem}"),
    }
}
