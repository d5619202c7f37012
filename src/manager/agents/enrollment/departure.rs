//! Lets a machine that has left take its name again with an ordinary join token.
//!
//! The record of such a node stays, with its tasks and volumes, so no other machine may have the name. A label on the
//! record holds the ID of the key that left, and the returning machine proves that it has that key.

use quorate_pki::{Certificate, PublicKey};
use quorate_state::{
    Actor, State,
    pb::{CaNode, NodeLabel, rollout_operation::Kind},
    volume::node,
};

use crate::{core::Core, keys::ca::OPERATION_BYTES};

const LABEL: &str = "quorate.left";

/// Whether the node `name` has left and not joined again. It stopped its tasks before it gave up its key.
pub(crate) fn has_left(view: &State, name: &str) -> bool {
    let is_labeled = node(view, name).is_some_and(|node| node.labels.contains_key(LABEL));
    is_labeled && view.get::<CaNode>(name).is_none()
}

/// Whether the node `name` left with the key of `certificate`.
pub(super) fn is_returning(view: &State, name: &str, certificate: Option<&Certificate>) -> bool {
    let left_with = node(view, name).and_then(|node| node.labels.get(LABEL));
    let has_key = left_with.zip(certificate).is_some_and(|(id, shown)| *id == PublicKey::of(shown).id());
    has_key && view.manager_named(name).is_none()
}

/// Records the key with which a node has left, or with `None` that it has joined. Best effort: without the record,
/// the node needs a token for its name.
pub(super) async fn record(core: &Core, name: &str, key_id: Option<String>) {
    let view = core.node.view();
    let Some(known) = node(&view, name).filter(|known| known.labels.get(LABEL) != key_id.as_ref()) else {
        return;
    };
    let mut label = NodeLabel { node: name.to_owned(), ..NodeLabel::default() };
    match key_id {
        Some(id) => drop(label.set.insert(LABEL.to_owned(), id)),
        None => label.remove.push(LABEL.to_owned()),
    }
    let actor = Actor::Agent(known.name.clone());
    if let Err(error) = core.proposer.submit(actor, None, Kind::Label(label).into(), OPERATION_BYTES).await {
        tracing::warn!(node = name, %error, "cannot update the label {LABEL}");
    }
}
