//! Seals and opens the source files of a revision. They often hold passwords, so they are treated like secrets.

use prost::Message as _;
use quorate_state::{
    State,
    pb::{SealedSources, StackRevision},
};
use quorate_wire::{
    api as pb,
    status::{ApiError, Reason},
};

use super::input::Stack;
use crate::{core::Core, keys};

/// Binds the ciphertext to its stack. A rollback copies it to another revision, so the number is left out.
fn context(namespace: &str, stack: &str) -> String {
    format!("stack/{namespace}/{stack}")
}

/// The sealed sources of a request, or a warning. Nothing runs from them, so a cluster that cannot protect them deploys
/// the stack without them.
pub(super) async fn seal(core: &Core, stack: &Stack) -> (Option<SealedSources>, Option<String>) {
    let Some(sources) = &stack.rest.sources else { return (None, None) };
    match try_seal(core, &context(stack.namespace.as_str(), stack.name.as_str()), sources).await {
        Ok(sealed) => (Some(sealed), None),
        Err(error) => {
            (None, Some(format!("the source files are not stored with this revision: {}", error.message)))
        }
    }
}

async fn try_seal(core: &Core, context: &str, sources: &pb::StackSources) -> Result<SealedSources, ApiError> {
    keys::require_private(core, None)?;
    let key = keys::shared_key(core).await?;
    let data = key.seal(context, &sources.encode_to_vec()).map_err(keys::internal)?;
    Ok(SealedSources { key_id: key.id().to_owned(), data: data.into() })
}

/// Whether a request is an edit whose files or variables differ from the stored ones, even if no object does.
pub(super) async fn are_edited(core: &Core, view: &State, stack: &Stack) -> bool {
    let Some(sent) = stack.rest.sources.as_ref().filter(|_| stack.rest.base_revision.is_some()) else {
        return false;
    };
    let Some(newest) = view.stack_revision(&stack.namespace, stack.name.as_str()) else { return false };
    let sorted = |mut sources: pb::StackSources| {
        sources.files.sort_by(|one, other| one.name.cmp(&other.name));
        sources
    };
    open(core, view, newest).await.ok().map(sorted) != Some(sorted(sent.clone()))
}

/// The sources of a revision, unless the cluster has replaced a lost key since they were sealed.
pub(super) fn readable<'a>(view: &State, revision: &'a StackRevision) -> Option<&'a SealedSources> {
    let keyring = view.keyring()?;
    revision.sources.as_ref().filter(|sealed| sealed.key_id == keyring.key_id)
}

pub(super) async fn open(
    core: &Core,
    view: &State,
    revision: &StackRevision,
) -> Result<pb::StackSources, ApiError> {
    keys::require_private(core, None)?;
    let Some((sealed, keyring)) = readable(view, revision).zip(view.keyring()) else {
        let text =
            format!("revision {} of stack {} has no stored source files", revision.number, revision.stack);
        return Err(ApiError::new(Reason::ResourceNotFound, text));
    };
    let key = keys::obtain(core, keyring).await?;
    let plain =
        key.open(&context(&revision.namespace, &revision.stack), &sealed.data).map_err(keys::internal)?;
    pb::StackSources::decode(plain.as_slice())
        .map_err(|error| ApiError::new(Reason::Internal, error.to_string()))
}
