//! Tables of protobuf messages. A [`Resource`] gets storage, snapshots, digests, listing and events from this module.

use std::{any::Any, fmt::Debug, ops::Bound, sync::Arc};

use imbl::{OrdMap, ordmap::DiffItem};
use prost::{DecodeError, Message};
use quorate_model::{Revision, caps::Usage};

use crate::{Change, Object, State, apply::Transaction, operation, tables::event};

/// A kind of stored object. List it in its area's `KINDS`.
pub trait Resource: Message + Default + Debug + PartialEq + 'static {
    /// Its number in snapshots: fixed, never reused.
    const KIND: u32;
    /// Whether its changes produce events.
    const WATCHED: bool = false;

    /// The unique key, which also orders listings. Pad numbers with zeros.
    fn key(&self) -> String;

    /// The namespace whose caps it counts against, and what it counts.
    fn capped(&self) -> Option<(&str, Usage)> {
        None
    }
}

type Decode = fn(&[u8]) -> Result<Arc<dyn Erased>, DecodeError>;

/// The decoder of one [`Resource`].
pub(crate) struct Kind {
    number: u32,
    is_watched: bool,
    decode: Decode,
}

impl Kind {
    pub(crate) const fn of<T: Resource>() -> Self {
        Self { number: T::KIND, is_watched: T::WATCHED, decode: |bytes| Ok(Arc::new(T::decode(bytes)?)) }
    }
}

/// The dyn-compatible part of [`Resource`].
trait Erased: Any + Debug + Send + Sync {
    fn kind(&self) -> u32;
    fn table_key(&self) -> String;
    fn cap_usage(&self) -> Option<(&str, Usage)>;
    fn to_bytes(&self) -> Vec<u8>;
    fn equals(&self, other: &Stored) -> bool;
}

impl<T: Resource> Erased for T {
    fn kind(&self) -> u32 {
        T::KIND
    }

    fn table_key(&self) -> String {
        self.key()
    }

    fn cap_usage(&self) -> Option<(&str, Usage)> {
        self.capped()
    }

    fn to_bytes(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    fn equals(&self, other: &Stored) -> bool {
        other.downcast() == Some(self)
    }
}

/// A resource of any kind. Clones share the value.
#[derive(Debug, Clone)]
pub struct Stored {
    /// The revision of its last change.
    pub changed: Revision,
    value: Arc<dyn Erased>,
}

impl PartialEq for Stored {
    fn eq(&self, other: &Self) -> bool {
        self.changed == other.changed && (Arc::ptr_eq(&self.value, &other.value) || self.value.equals(other))
    }
}

impl Eq for Stored {}

impl Stored {
    pub(crate) fn new<T: Resource>(changed: Revision, value: T) -> Self {
        Self { changed, value: Arc::new(value) }
    }

    /// Its [`Resource::KIND`].
    #[must_use]
    pub fn kind(&self) -> u32 {
        self.value.kind()
    }

    /// Its [`Resource::key`].
    #[must_use]
    pub fn key(&self) -> String {
        self.value.table_key()
    }

    /// The value, if it is a `T`.
    #[must_use]
    pub fn downcast<T: Resource>(&self) -> Option<&T> {
        (&*self.value as &dyn Any).downcast_ref()
    }

    /// The encoded value.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.value.to_bytes()
    }

    /// Reads what [`Self::encode`] wrote.
    ///
    /// # Errors
    /// A description of malformed bytes or an unknown kind.
    pub fn decode(kind: u32, changed: Revision, bytes: &[u8]) -> Result<Self, String> {
        let known = operation::kinds().find(|known| known.number == kind);
        let known = known.ok_or_else(|| format!("has the unknown kind {kind}"))?;
        Ok(Self { changed, value: (known.decode)(bytes).map_err(|error| error.to_string())? })
    }
}

/// The resources of one kind, by key.
pub(crate) type Table = OrdMap<Arc<str>, Stored>;

impl State {
    /// A resource by key.
    #[must_use]
    pub fn get<T: Resource>(&self, key: &str) -> Option<&T> {
        self.stored(T::KIND, key)?.downcast()
    }

    /// A resource of any kind, with its revision.
    #[must_use]
    pub fn stored(&self, kind: u32, key: &str) -> Option<&Stored> {
        self.resources.get(&kind)?.get(key)
    }

    /// The number of resources of a kind.
    #[must_use]
    pub fn count<T: Resource>(&self) -> usize {
        self.resources.get(&T::KIND).map_or(0, Table::len)
    }

    /// The resources whose keys start with `prefix`, in key order.
    pub fn list<'a, T: Resource>(
        &'a self,
        prefix: &str,
    ) -> impl DoubleEndedIterator<Item = &'a T> + use<'a, T> {
        self.scan(T::KIND, prefix, None).filter_map(Stored::downcast)
    }

    /// Like [`Self::list`] for any kind, continuing after the key `after`.
    pub fn scan<'a>(
        &'a self,
        kind: u32,
        prefix: &str,
        after: Option<&str>,
    ) -> impl DoubleEndedIterator<Item = &'a Stored> + use<'a> {
        // Every write and every pass scans kinds that are not in use, so those allocate no bounds.
        let range = self.resources.get(&kind).and_then(|table| {
            let end: Arc<str> = format!("{prefix}{}", char::MAX).into();
            let start: Bound<Arc<str>> = match after {
                Some(after) if after >= &*end => return None,
                Some(after) if after >= prefix => Bound::Excluded(after.into()),
                _ => Bound::Included(prefix.into()),
            };
            Some(table.range((start, Bound::Excluded(end))))
        });
        range.into_iter().flatten().map(|(_, stored)| stored)
    }

    /// The resources of all kinds whose changes produce events.
    pub(crate) fn watched(&self) -> impl Iterator<Item = &Stored> {
        operation::kinds().filter(|kind| kind.is_watched).flat_map(|kind| self.scan(kind.number, "", None))
    }

    /// The resources that were created, updated or deleted since `before`, each with its latest value. The cost is
    /// proportional to the change.
    #[must_use]
    pub fn changed_since<'a, T: Resource>(&'a self, before: &'a Self) -> Vec<&'a T> {
        let (Some(old), Some(new)) = (before.resources.get(&T::KIND), self.resources.get(&T::KIND)) else {
            return before.list("").chain(self.list("")).collect();
        };
        let changes = old.diff(new).filter_map(|change| match change {
            DiffItem::Add(_, one) | DiffItem::Remove(_, one) | DiffItem::Update { new: (_, one), .. } => {
                one.downcast()
            }
        });
        changes.collect()
    }

    /// Creates or replaces a resource of a kind without events, at the revision that is being applied.
    pub(crate) fn put_unwatched<T: Resource>(&mut self, value: T) {
        self.put_stored(Stored { changed: self.applied().index, value: Arc::new(value) });
    }

    /// Deletes a resource of a kind without events.
    pub(crate) fn delete_unwatched<T: Resource>(&mut self, key: &str) {
        self.remove_stored(T::KIND, key);
    }

    /// Returns the resource that it replaces.
    pub(crate) fn put_stored(&mut self, stored: Stored) -> Option<Stored> {
        let value = stored.value.clone();
        let old = self.resources.entry(stored.kind()).or_default().insert(stored.key().into(), stored);
        if let Some((namespace, new)) = value.cap_usage() {
            // The key contains the namespace, so that is the same.
            let replaced = old.as_ref().and_then(|old| Some(old.value.cap_usage()?.1));
            self.count_for_caps(namespace, replaced.unwrap_or_default(), new);
        }
        old
    }

    fn remove_stored(&mut self, kind: u32, key: &str) -> Option<Stored> {
        let old = self.resources.get_mut(&kind)?.remove(key)?;
        if let Some((namespace, usage)) = old.value.cap_usage() {
            self.count_for_caps(namespace, usage, Usage::default());
        }
        Some(old)
    }
}

impl Transaction<'_> {
    /// Creates or replaces a resource.
    pub(crate) fn put<T: Resource>(&mut self, value: T) {
        debug_assert!(operation::kinds().any(|kind| kind.number == T::KIND), "the kind is not in any KINDS");
        let stored = Stored { changed: self.edit.at, value: Arc::new(value) };
        let change = self.state.put_stored(stored.clone()).map_or(Change::Created, |_| Change::Updated);
        if T::WATCHED {
            self.events.push(event(self.edit.at, change, Object::Resource(stored)));
        }
    }

    /// Deletes a resource, and returns whether it existed.
    pub(crate) fn delete<T: Resource>(&mut self, key: &str) -> bool {
        let Some(old) = self.state.remove_stored(T::KIND, key) else { return false };
        if T::WATCHED {
            self.events.push(event(self.edit.at, Change::Deleted, Object::Resource(old)));
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, PartialEq, Message)]
    struct Named {
        #[prost(string, tag = "1")]
        name: String,
    }

    impl Resource for Named {
        const KIND: u32 = 0;

        fn key(&self) -> String {
            self.name.clone()
        }
    }

    fn with(mut state: State, revision: u64, names: &[&str]) -> State {
        for name in names {
            let value = Arc::new(Named { name: (*name).to_owned() });
            state.put_stored(Stored { changed: Revision(revision), value });
        }
        state
    }

    #[test]
    fn kinds_have_distinct_numbers() {
        let numbers: std::collections::BTreeSet<_> = operation::kinds().map(|kind| kind.number).collect();
        assert_eq!(numbers.len(), operation::kinds().count());
    }

    #[test]
    fn a_scan_stays_within_its_prefix() {
        let state = with(State::new(), 1, &["a/1", "b/1", "b/2", "bb/1"]);
        let keys = |after| state.scan(0, "b/", after).map(Stored::key).collect::<Vec<_>>().join(" ");
        let pages = [None, Some("a"), Some("b/1"), Some("b/2"), Some("z")].map(keys);
        assert_eq!(pages, ["b/1 b/2", "b/1 b/2", "b/2", "", ""]);
        assert_eq!(state.list::<Named>("b/").next_back().unwrap().name, "b/2");
    }

    #[test]
    fn only_changed_resources_are_reported() {
        let before = with(State::new(), 1, &["a", "b"]);
        let after = with(before.clone(), 2, &["b", "c"]);
        let names = |old| after.changed_since::<Named>(old).into_iter().map(Named::key).collect::<String>();
        assert_eq!((names(&before).as_str(), names(&State::new()).as_str()), ("bc", "abc"));
    }
}
