//! The reads and writes that secrets and configs share.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_base::time::Timestamp;
use quorate_model::{
    Name, Selector,
    secret::{DataKind, check_name, check_object},
    stack::is_labelled,
};
use quorate_state::{
    Receipt, Resource as _, State, Stored,
    pb::{SecretRecord, SecretVersion, SecretWrite, secret_operation::Action},
    secret::{DataId, users},
};
use quorate_wire::{
    api::{self as pb, Page, namespace},
    common::{ReadOptions, ResponseMeta, timestamp},
    status::{ApiError, Reason},
};

use super::SecretApi;
use crate::{
    access::principal,
    api::common::admission,
    core::proposer::Committed,
    keys::{self, require_private, sealing},
    request::{idempotency_key, invalid, request_hash_of},
};

/// A request to create or rotate.
pub(super) struct Write {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) value: Bytes,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) request_id: String,
}

/// The result of a [`Write`].
pub(super) struct Written {
    pub(super) meta: Option<ResponseMeta>,
    pub(super) object: Option<pb::DataObject>,
    pub(super) revision: u64,
    pub(super) unchanged: bool,
    pub(super) updated_jobs: BTreeMap<String, u32>,
}

impl SecretApi {
    /// The checks that must pass before a value is forwarded to the leader.
    pub(super) fn admit(&self, kind: DataKind) -> Result<(), ApiError> {
        if kind == DataKind::Secret {
            require_private(&self.core, None)?;
        }
        Ok(())
    }

    pub(super) async fn submit(
        &self,
        action: Action,
        idempotency: Option<quorate_state::Request>,
    ) -> Result<Committed, ApiError> {
        let bytes = action.encoded_len();
        let written = self.core.proposer.submit(principal(), idempotency, action.into(), bytes).await;
        written.map_err(|error| self.core.write_failed(error))
    }

    pub(super) async fn write(
        &self,
        kind: DataKind,
        action: fn(SecretWrite) -> Action,
        request: Write,
    ) -> Result<Written, ApiError> {
        let namespace = namespace(&request.namespace)?;
        let value = request.value;
        check_object(kind, &request.name, &request.labels, value.len())
            .map_err(|list| ApiError::invalid(Reason::ArgumentInvalid, "the request", list))?;
        // A malformed request must not create the data key.
        request_hash_of(&request.request_id, || 0)?;
        let id = DataId { kind, namespace: namespace.as_str(), name: &request.name };
        admission::data(&self.core.node.view(), id, &value, &[])?;
        let key = match kind {
            DataKind::Secret => Some(Box::pin(keys::shared_key(&self.core)).await?),
            DataKind::Config => None,
        };
        let write = SecretWrite { labels: request.labels, ..sealing::seal(id, &value, key.as_ref())? };
        let hashed = action(sealing::without_ciphertext(&write));
        let idempotency = idempotency_key(&request.request_id, &hashed.into())?;
        let committed = self.submit(action(write), idempotency).await?;
        let Receipt::Resource { version, unchanged, .. } = committed.receipt else {
            return Err(ApiError::new(Reason::Internal, "unexpected receipt"));
        };
        let view = self.core.node.view();
        let added = id.version(&view, u32::try_from(version).ok()).ok().filter(|_| !unchanged);
        Ok(Written {
            meta: Some(self.core.meta(&view)),
            object: id.record(&view).ok().map(describer(&view)),
            revision: committed.revision.0,
            unchanged,
            updated_jobs: added.map(|added| added.updated_jobs.clone()).unwrap_or_default(),
        })
    }

    /// Returns the revision of the deletion.
    pub(super) async fn delete(&self, id: DataId<'_>, request_id: &str) -> Result<u64, ApiError> {
        let action = Action::Delete(checked(id)?.stored());
        let idempotency = idempotency_key(request_id, &action.clone().into())?;
        Ok(self.submit(action, idempotency).await?.revision.0)
    }

    pub(super) async fn get(
        &self,
        id: DataId<'_>,
        read: Option<&ReadOptions>,
    ) -> Result<(State, Option<pb::DataObject>), ApiError> {
        let id = checked(id)?;
        let view = self.core.view(read).await?;
        let object = Some(describer(&view)(id.record(&view)?));
        Ok((view, object))
    }

    /// Returns one page and the token of the next.
    pub(super) async fn list(
        &self,
        kind: DataKind,
        (within, selector): (&str, &str),
        page: &Page,
        read: Option<&ReadOptions>,
    ) -> Result<(ResponseMeta, Vec<pb::DataObject>, String), ApiError> {
        let prefix =
            if within.is_empty() { format!("{kind}/") } else { format!("{kind}/{}/", namespace(within)?) };
        let selector = Selector::parse("selector", selector).map_err(invalid)?;
        let after = page.key(|key| Some(key.to_owned()))?;
        let view = self.router.pages().view(page, read).await?;
        let rest = view
            .scan(SecretRecord::KIND, &prefix, after.as_deref())
            .filter_map(Stored::downcast::<SecretRecord>);
        let rest = rest.filter(|record| selector.matches(&record.labels));
        let mut describe = describer(&view);
        let (objects, token) = self.router.pages().cut(
            &view,
            rest,
            page,
            |record| record.key(),
            |record| Some(describe(record)),
        );
        Ok((self.core.meta(&view), objects, token))
    }
}

/// Validates the ID of a request and fills in the default namespace.
pub(super) fn checked(id: DataId<'_>) -> Result<DataId<'_>, ApiError> {
    namespace(id.namespace)?;
    check_name("name", id.name).map_err(invalid)?;
    Ok(if id.namespace.is_empty() { DataId { namespace: "default", ..id } } else { id })
}

/// The secrets or configs of a stack, as they are listed.
pub(in crate::api) fn of_stack(
    view: &State,
    kind: DataKind,
    namespace: &Name,
    stack: &Name,
) -> Vec<pb::DataObject> {
    let records = view.list::<SecretRecord>(&format!("{kind}/{namespace}/"));
    records.filter(|record| is_labelled(&record.labels, stack)).map(describer(view)).collect()
}

/// A function that converts records of one kind to their API form. It finds their users once per namespace.
fn describer<'a>(view: &'a State) -> impl FnMut(&'a SecretRecord) -> pb::DataObject {
    let time = |millis| Some(timestamp(Timestamp::from_millis(millis)));
    let mut by_namespace = BTreeMap::<&str, BTreeMap<_, BTreeSet<String>>>::new();
    move |record: &'a SecretRecord| {
        let id = DataId::of(record.id.as_ref());
        let find = || namespace(id.namespace).map(|within| users(view, id.kind, &within)).unwrap_or_default();
        let users = by_namespace.entry(id.namespace).or_insert_with(find);
        let version = |one: &SecretVersion| pb::DataVersion {
            version: one.version,
            size_bytes: one.content.as_ref().map_or(0, |content| content.size),
            create_time: time(one.created_ms),
            created_by: one.created_by.clone(),
            jobs: users.remove(&(id.name.to_owned(), one.version)).into_iter().flatten().collect(),
        };
        pb::DataObject {
            namespace: id.namespace.to_owned(),
            name: id.name.to_owned(),
            labels: record.labels.clone(),
            version: record.version,
            create_time: time(record.created_ms),
            versions: id.versions(view).into_iter().map(version).collect(),
        }
    }
}
