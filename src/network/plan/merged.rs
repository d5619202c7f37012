//! A table that is the union of many parts, and records what changes as they are replaced.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use super::ruleset::{Chain, Ruleset, Set};

/// How many parts give each name each value. They agree unless the map is invalid, and then the least value counts.
#[derive(Debug, Default)]
struct Tally<V> {
    counts: BTreeMap<(String, V), u32>,
    /// What the names that were touched since the last commit had then.
    committed: BTreeMap<String, Option<V>>,
}

impl<V: Clone + Default + Ord> Tally<V> {
    fn get(&self, name: &str) -> Option<&V> {
        let ((found, value), _) = self.counts.range((name.to_owned(), V::default())..).next()?;
        (found == name).then_some(value)
    }

    fn all(&self) -> BTreeMap<String, V> {
        let mut all = BTreeMap::new();
        for (name, value) in self.counts.keys() {
            all.entry(name.clone()).or_insert_with(|| value.clone());
        }
        all
    }

    fn touch(&mut self, name: &str) {
        if !self.committed.contains_key(name) {
            self.committed.insert(name.to_owned(), self.get(name).cloned());
        }
    }

    fn add(&mut self, name: &str, value: &V) {
        self.touch(name);
        *self.counts.entry((name.to_owned(), value.clone())).or_default() += 1;
    }

    fn remove(&mut self, name: &str, value: &V) {
        self.touch(name);
        if let Entry::Occupied(mut count) = self.counts.entry((name.to_owned(), value.clone())) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }

    /// The touched names as they were and as they are.
    fn commit(&mut self) -> [BTreeMap<String, V>; 2] {
        let touched = std::mem::take(&mut self.committed);
        let now = touched.keys().filter_map(|name| Some((name.clone(), self.get(name)?.clone()))).collect();
        let before = touched.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
        [before, now]
    }
}

#[derive(Debug, Default)]
pub(crate) struct Merged {
    chains: Tally<Chain>,
    declarations: Tally<String>,
    /// By set. Those of a set that no part declares are kept, but are not in the table.
    elements: BTreeMap<String, Tally<String>>,
    touched_sets: BTreeSet<String>,
}

impl Merged {
    /// Replaces one part. `old` must be what was added for it.
    pub(super) fn replace(&mut self, old: &Ruleset, new: &Ruleset) {
        self.count(new, old, Tally::add, Tally::add);
        self.count(old, new, Tally::remove, Tally::remove);
    }

    /// Adds or removes what `part` has and `other` lacks.
    fn count(
        &mut self,
        part: &Ruleset,
        other: &Ruleset,
        count_chain: fn(&mut Tally<Chain>, &str, &Chain),
        count_text: fn(&mut Tally<String>, &str, &String),
    ) {
        for (name, chain) in part.chains.iter().filter(|(name, chain)| other.chains.get(*name) != Some(chain))
        {
            count_chain(&mut self.chains, name, chain);
        }
        for (name, set) in part.sets.iter().filter(|(name, set)| other.sets.get(*name) != Some(set)) {
            let other = other.sets.get(name);
            self.touched_sets.insert(name.clone());
            if !set.declaration.is_empty() && other.is_none_or(|other| other.declaration != set.declaration) {
                count_text(&mut self.declarations, name, &set.declaration);
            }
            let elements = self.elements.entry(name.clone()).or_default();
            for (key, value) in set.without(other) {
                count_text(elements, key, value);
            }
        }
    }

    fn whole_set(&self, name: &str, declaration: String) -> Set {
        Set { declaration, elements: self.elements.get(name).map(Tally::all).unwrap_or_default() }
    }

    /// The whole table.
    pub(crate) fn ruleset(&self) -> Ruleset {
        let declared = self.declarations.all().into_iter();
        let sets = declared.map(|(name, declaration)| (name.clone(), self.whole_set(&name, declaration)));
        Ruleset { sets: sets.collect(), chains: self.chains.all() }
    }

    /// The transaction for what has changed since the last call. It is empty if nothing has.
    pub(crate) fn commit(&mut self) -> String {
        let [mut before, mut now] =
            self.chains.commit().map(|chains| Ruleset { chains, ..Ruleset::default() });
        for name in std::mem::take(&mut self.touched_sets) {
            let is = self.declarations.get(&name).cloned();
            let was = self.declarations.committed.remove(&name).unwrap_or_else(|| is.clone());
            let [old, new] = self.elements.get_mut(&name).map(Tally::commit).unwrap_or_default();
            let set = match is {
                Some(declaration) if was.is_none() => Some(self.whole_set(&name, declaration)),
                is => is.map(|declaration| Set { declaration, elements: new }),
            };
            now.sets.extend(set.map(|set| (name.clone(), set)));
            before.sets.extend(was.map(|declaration| (name.clone(), Set { declaration, elements: old })));
            if self.elements.get(&name).is_some_and(|elements| elements.counts.is_empty()) {
                self.elements.remove(&name);
            }
        }
        now.changes_from(&before)
    }
}
