//! Describes every key of a job file, for the parser, the JSON Schema and the reference page.

mod constraint;
mod options;
mod paths;
mod table;
mod unknown;

pub(crate) use constraint::{COMPARISON, DISTINCT};
pub(crate) use table::{
    COMPOSE_MOUNT, COMPOSE_PORT, CONTAINER, JOB, MOUNT, PORT, ROOT, ULIMIT, VOLUME, sections,
};

use crate::document::fields::join;
use crate::variables::Scope;

type Words = &'static [&'static str];

/// A mapping with fixed keys.
#[derive(Clone, Debug, Default)]
pub(crate) struct Mapping {
    pub(crate) keys: Vec<Key>,
    /// Keys of later versions, which get a clearer error than "unknown field".
    pub(crate) planned: Words,
    /// Whether a scalar or list in place of the mapping sets its first key.
    pub(crate) shorthand: bool,
}

/// One key of a [`Mapping`].
#[derive(Clone, Debug)]
pub(crate) struct Key {
    pub(crate) name: &'static str,
    pub(crate) ty: Type,
    /// One line of Markdown.
    pub(crate) doc: &'static str,
    /// A valid value in YAML flow style. Empty for a group.
    pub(crate) example: &'static str,
    /// The value that means the same as leaving the key out.
    pub(crate) default: Option<&'static str>,
    pub(crate) required: bool,
    /// Its names in other tools, for suggestions.
    pub(crate) known_as: Words,
    /// When variables are substituted.
    pub(crate) scope: Scope,
    /// Whether it may contain runtime variables.
    pub(crate) template: bool,
    /// Whether the process runtime supports it.
    pub(crate) process: bool,
    /// The cluster version that introduced it.
    pub(crate) since: u32,
}

/// The type of a value, which determines the spellings that it accepts.
#[derive(Clone, Debug)]
pub(crate) enum Type {
    Bool,
    /// An integer with its minimum and maximum.
    Integer(u64, u64),
    /// An integer or `unlimited`.
    Attempts,
    Size,
    Cpu,
    Duration,
    Name,
    String,
    /// A string, or a number or boolean as written.
    Scalar,
    Choice(Choices),
    PortRange,
    Ulimit,
    /// A placement constraint, as a string or a mapping.
    Constraint,
    List(Box<Type>),
    /// A list of words, or a string to split.
    Command,
    /// A list of `HOST:ADDRESS`, or a mapping.
    Hosts,
    /// A mapping or a list of `KEY=VALUE`, with the type of its values and the allowed keys (any if empty).
    Map(Box<Type>, Words),
    /// A map in which a key without a value takes the variable of that name.
    Env,
    Variables,
    Group(Mapping),
    /// A list of mappings, or a mapping whose keys are the values of their first field.
    Records(Mapping),
    /// A group, or one of Docker's restart policies.
    Restart(Mapping),
    Ports,
    Volumes,
    Mounts,
    Containers,
}

/// The values of an enumeration. Matching is case-insensitive.
#[derive(Clone, Debug, Default)]
pub(crate) struct Choices {
    pub(crate) values: Words,
    /// Other accepted spellings, each with its value.
    pub(crate) aliases: Vec<(&'static str, &'static str)>,
    /// Values of later versions.
    pub(crate) planned: Words,
}

impl Choices {
    /// Every accepted spelling with its value.
    pub(crate) fn spellings(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        self.values.iter().map(|value| (*value, *value)).chain(self.aliases.iter().copied())
    }
}

impl Mapping {
    pub(crate) fn key(&self, name: &str) -> Option<&Key> {
        self.keys.iter().find(|key| key.name == name)
    }

    /// The second key of a record that is only a name and a count, which may be written as `{NAME: COUNT}`.
    pub(crate) fn count(&self) -> Option<&Key> {
        let [_, second] = &self.keys[..] else { return None };
        (second.name == "count").then_some(second)
    }

    /// The keys of the mapping and of its groups, each with its path below `prefix`.
    pub(crate) fn flatten(&self, prefix: &str) -> Vec<(String, &Key)> {
        let mut all = Vec::new();
        for key in &self.keys {
            let path = join(prefix, key.name);
            all.push((path.clone(), key));
            if let Type::Group(group) | Type::Restart(group) = &key.ty {
                all.extend(group.flatten(&path));
            } else if let Type::Records(item) = &key.ty {
                all.extend(item.flatten(&format!("{path}[]")));
            }
        }
        all
    }

    fn of(keys: Vec<Key>) -> Self {
        Self { keys, ..Self::default() }
    }

    fn planned(self, planned: Words) -> Self {
        Self { planned, ..self }
    }

    fn shorthand(self) -> Self {
        Self { shorthand: true, ..self }
    }
}

fn key(name: &'static str, ty: Type, example: &'static str, doc: &'static str) -> Key {
    Key {
        name,
        ty,
        doc,
        example,
        default: None,
        required: false,
        known_as: &[],
        scope: Scope::Always,
        template: false,
        process: true,
        since: 1,
    }
}

impl Key {
    fn default(self, default: &'static str) -> Self {
        Self { default: Some(default), ..self }
    }

    fn required(self) -> Self {
        Self { required: true, ..self }
    }

    fn known_as(self, known_as: Words) -> Self {
        Self { known_as, ..self }
    }

    fn scope(self, scope: Scope) -> Self {
        Self { scope, ..self }
    }

    fn template(self) -> Self {
        Self { template: true, ..self }
    }

    fn docker_only(self) -> Self {
        Self { process: false, ..self }
    }
}
