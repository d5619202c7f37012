//! What keeps jobs independent of registries: preparations, the copies of images on nodes, their platforms, and the pins of
//! stacks (ADR 0058). None of it exists before cluster version 4.

pub mod copies;
pub mod pins;
pub mod platforms;
pub mod preparations;

use crate::{
    Receipt, Rejection, Resource as _, State,
    apply::Transaction,
    feature::Feature,
    pb::{ImageCopy, ImageOperation, ImagePlatforms, Preparation, StackPin},
    resource::Kind,
};

pub(crate) const KINDS: &[Kind] = &[
    Kind::of::<Preparation>(),
    Kind::of::<ImageCopy>(),
    Kind::of::<ImagePlatforms>(),
    Kind::of::<StackPin>(),
];

impl State {
    /// Whether the cluster version allows the records of this module.
    pub(crate) fn keeps_images(&self) -> bool {
        self.has(Feature::KeptImages)
    }
}

pub(crate) fn apply(tx: &mut Transaction<'_>, operation: &ImageOperation) -> Result<Receipt, Rejection> {
    let ImageOperation {
        begin,
        report,
        forget,
        put_copies,
        delete_copies,
        put_platforms,
        delete_platforms,
        pin,
    } = operation;
    begin.iter().for_each(|one| preparations::begin(tx, one));
    report.iter().for_each(|one| preparations::report(tx, one));
    forget.iter().for_each(|one| preparations::forget(tx, one));
    put_copies.iter().for_each(|one| tx.put(one.clone()));
    for copy in delete_copies {
        tx.delete::<ImageCopy>(&copy.key());
    }
    for record in put_platforms {
        tx.put(ImagePlatforms { created_ms: tx.state.now().as_millis(), ..record.clone() });
    }
    for record in delete_platforms {
        tx.delete::<ImagePlatforms>(&record.key());
    }
    pin.iter().for_each(|one| pins::put(tx.state, one.clone()));
    Ok(Receipt::Done)
}

/// One line for log listings.
pub(crate) fn summary(operation: &ImageOperation) -> String {
    let counts = [
        ("preparations", operation.begin.len() + operation.report.len() + operation.forget.len()),
        ("copies", operation.put_copies.len() + operation.delete_copies.len()),
        ("platforms", operation.put_platforms.len() + operation.delete_platforms.len()),
        ("pins", operation.pin.len()),
    ];
    let changed = counts.iter().filter(|(_, count)| *count > 0);
    let parts: Vec<String> = changed.map(|(what, count)| format!("{what}: {count}")).collect();
    format!("update the records of images ({})", parts.join(", "))
}
