//! Node attributes as arrays. Each is evaluated once per pass, and only if a job refers to it.

use std::{collections::BTreeMap, rc::Rc};

use quorate_model::{Attribute, Constraint, Node};

/// A partition of the nodes by the values of some attributes.
pub(crate) struct Domains {
    /// The domain of each position.
    of: Vec<u32>,
    /// One position of each domain.
    pub(crate) samples: Vec<u32>,
}

impl Domains {
    fn by<K: Ord>(keys: impl Iterator<Item = K>) -> Self {
        let mut known = BTreeMap::new();
        let mut of = Vec::new();
        let mut samples = Vec::new();
        for (at, key) in (0_u32..).zip(keys) {
            of.push(*known.entry(key).or_insert_with(|| {
                samples.push(at);
                samples.len() as u32 - 1
            }));
        }
        Self { of, samples }
    }

    /// The domain of the node at a position.
    pub(crate) fn of(&self, at: u32) -> usize {
        self.of[at as usize] as usize
    }

    pub(crate) fn count(&self) -> usize {
        self.samples.len()
    }
}

#[derive(Default)]
pub(crate) struct Topology {
    domains: BTreeMap<Vec<Attribute>, Rc<Domains>>,
    matches: BTreeMap<Constraint, Vec<bool>>,
}

impl Topology {
    /// Groups the nodes that agree in all of `attributes`. A missing attribute is a value like any other.
    pub(crate) fn domains(&mut self, nodes: &[&Node], attributes: &[Attribute]) -> Rc<Domains> {
        if let Some(known) = self.domains.get(attributes) {
            return known.clone();
        }
        let found = Rc::new(match attributes {
            [] => Domains { of: vec![0; nodes.len()], samples: vec![0] },
            [Attribute::Name] => {
                let of: Vec<u32> = (0..nodes.len() as u32).collect();
                Domains { samples: of.clone(), of }
            }
            [attribute] => Domains::by(nodes.iter().map(|node| attribute.of(node))),
            _ => {
                let first = self.domains(nodes, &attributes[..1]);
                let rest = self.domains(nodes, &attributes[1..]);
                Domains::by(first.of.iter().zip(&rest.of))
            }
        });
        self.domains.insert(attributes.to_vec(), found.clone());
        found
    }

    /// Whether the node at each position meets a condition.
    pub(crate) fn matches(&mut self, nodes: &[&Node], condition: Constraint) -> &[bool] {
        let entry = self.matches.entry(condition);
        entry.or_insert_with_key(|condition| nodes.iter().map(|node| condition.holds(node)).collect())
    }
}
