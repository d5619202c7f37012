//! An nftables table as a value, and the transaction that turns one into another.

use std::collections::BTreeMap;

const TABLE: &str = "inet quorate";
/// Deletes the table, whether or not it exists.
pub(crate) const DELETE: &str = "add table inet quorate\ndelete table inet quorate\n";

/// A set or a map.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Set {
    /// Empty if this part of a table only adds elements. They count if another part declares the set.
    pub(super) declaration: String,
    /// The values are empty in a set.
    pub(crate) elements: BTreeMap<String, String>,
}

impl Set {
    fn keyword(&self) -> &'static str {
        if self.declaration.contains(':') { "map" } else { "set" }
    }

    /// The elements that `other` lacks or maps differently.
    pub(super) fn without<'s>(
        &'s self,
        other: Option<&'s Self>,
    ) -> impl Iterator<Item = (&'s String, &'s String)> {
        let kept = move |key, value| other.is_some_and(|other| other.elements.get(key) == Some(value));
        self.elements.iter().filter(move |&(key, value)| !kept(key, value))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Chain {
    /// Empty for a regular chain.
    hook: &'static str,
    /// One rule per line.
    pub(crate) rules: String,
}

/// The contents of the table, or a part of them. A name always has the same declaration or hook.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ruleset {
    pub(crate) sets: BTreeMap<String, Set>,
    pub(crate) chains: BTreeMap<String, Chain>,
}

impl Ruleset {
    pub(crate) fn declare(&mut self, name: &str, declaration: &str) {
        declaration.clone_into(&mut self.sets.entry(name.to_owned()).or_default().declaration);
    }

    /// Adds an element to a map.
    pub(crate) fn insert(&mut self, name: &str, key: impl ToString, value: impl ToString) {
        self.sets.entry(name.to_owned()).or_default().elements.insert(key.to_string(), value.to_string());
    }

    /// Adds an element to a set.
    pub(crate) fn add(&mut self, name: &str, element: impl ToString) {
        self.insert(name, element, "");
    }

    /// Declares a set with elements.
    pub(crate) fn set(&mut self, name: &str, key: &str, elements: impl Iterator<Item = impl ToString>) {
        self.declare(name, &format!("type {key}"));
        elements.for_each(|element| self.add(name, element));
    }

    pub(crate) fn chain(&mut self, name: &str, hook: &'static str, rules: String) {
        self.chains.insert(name.to_owned(), Chain { hook, rules });
    }

    /// The transaction that replaces whatever the table holds.
    pub(crate) fn replacement(&self) -> String {
        format!("{DELETE}add table {TABLE}\n{}", self.changes_from(&Self::default()))
    }

    /// The transaction that turns `old` into this. Objects are created before their first use and deleted after their
    /// last.
    pub(crate) fn changes_from(&self, old: &Self) -> String {
        let mut lines = Vec::new();
        let changed = || self.chains.iter().filter(|(name, chain)| old.chains.get(*name) != Some(chain));
        let removed = || old.chains.keys().filter(|name| !self.chains.contains_key(*name));
        for (name, set) in self.sets.iter().filter(|(name, _)| !old.sets.contains_key(*name)) {
            lines.push(format!("add {} {TABLE} {name} {{ {}; }}", set.keyword(), set.declaration));
        }
        lines.extend(changed().map(|(name, chain)| match chain.hook {
            _ if old.chains.contains_key(name) => format!("flush chain {TABLE} {name}"),
            "" => format!("add chain {TABLE} {name}"),
            hook => format!("add chain {TABLE} {name} {{ type {hook}; }}"),
        }));
        for (name, chain) in changed() {
            let rules = chain.rules.lines().map(str::trim).filter(|rule| !rule.is_empty());
            lines.extend(rules.map(|rule| format!("add rule {TABLE} {name} {rule}")));
        }
        for (name, set) in self.sets.iter().filter(|(name, set)| old.sets.get(*name) != Some(set)) {
            let before = old.sets.get(name);
            let gone = before.into_iter().flat_map(|before| before.without(Some(set)));
            let gone: Vec<_> = gone.map(|(key, _)| key.clone()).collect();
            let new = set
                .without(before)
                .map(|(key, value)| if value.is_empty() { key.clone() } else { format!("{key} : {value}") });
            for (verb, elements) in [("delete", gone), ("add", new.collect())] {
                let line =
                    |chunk: &[String]| format!("{verb} element {TABLE} {name} {{ {} }}", chunk.join(", "));
                lines.extend(elements.chunks(500).map(line));
            }
        }
        lines.extend(removed().map(|name| format!("flush chain {TABLE} {name}")));
        lines.extend(removed().map(|name| format!("delete chain {TABLE} {name}")));
        for (name, set) in old.sets.iter().filter(|(name, _)| !self.sets.contains_key(*name)) {
            lines.push(format!("delete {} {TABLE} {name}", set.keyword()));
        }
        lines.into_iter().map(|line| line + "\n").collect()
    }
}
