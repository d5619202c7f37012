//! Derives keys from the field definitions of `options.proto`.

use quorate_proto::fields::{Field, Format, Kind};

use super::{Choices, Key, Mapping, Type, key};
use crate::variables::Scope;

/// The one field that the parser sets and users cannot.
pub(super) const EXPAND_VARIABLES: &str = "expandVariables";
/// Set by the managers.
const PINNED_VERSIONS: &str = "pinnedVersions";

/// Compose's names for the conditions of a dependency.
const CONDITIONS: [(&str, &str); 3] = [
    ("service_started", "running"),
    ("service_healthy", "healthy"),
    ("service_completed_successfully", "completed"),
];

impl Mapping {
    /// Adds `fields`. A group with the name of an existing group is merged into it.
    pub(super) fn with_options(mut self, fields: &'static [Field]) -> Self {
        for field in fields.iter().filter(|field| ![EXPAND_VARIABLES, PINNED_VERSIONS].contains(&field.name))
        {
            let existing = self.keys.iter_mut().find(|key| key.name == field.name).map(|key| &mut key.ty);
            if let (Some(Type::Group(group) | Type::Restart(group)), Kind::Group(inner)) =
                (existing, &field.kind)
            {
                *group = std::mem::take(group).with_options(inner);
                continue;
            }
            self.keys.push(Key {
                default: field.default_choice,
                known_as: field.known_as,
                template: field.template,
                required: field.required,
                scope: if field.format == Format::Command { Scope::Command } else { Scope::Always },
                process: field.process || matches!(field.kind, Kind::Group(_)),
                since: field.since,
                ..key(field.name, type_of(field), field.example, field.doc)
            });
        }
        self
    }
}

fn type_of(field: &Field) -> Type {
    let item = if field.format == Format::Ulimit {
        Type::Ulimit
    } else if field.format == Format::Condition {
        Type::Constraint
    } else if field.format == Format::Duration {
        Type::Duration
    } else if field.choices.is_empty() || field.kind == Kind::Map {
        Type::Scalar
    } else {
        // An empty string, as from `${MODE:-}`, leaves the field unset.
        let known = CONDITIONS
            .into_iter()
            .filter(|(_, value)| field.name == "condition" && field.choices.contains(value));
        Type::Choice(Choices {
            values: field.choices,
            aliases: known.chain([("", "")]).collect(),
            planned: &[],
        })
    };
    match field.kind {
        Kind::Bool => Type::Bool,
        Kind::Integer { .. } if field.format == Format::Size => Type::Size,
        Kind::Integer { max } if field.format == Format::Weight => Type::Integer(1, max),
        Kind::Integer { max } => Type::Integer(0, max),
        Kind::String => item,
        Kind::List if field.format == Format::HostEntry => Type::Hosts,
        Kind::List if field.format == Format::Command => Type::Command,
        Kind::Records(fields) => Type::Records(Mapping::default().shorthand().with_options(fields)),
        Kind::List => Type::List(Box::new(item)),
        Kind::Map => Type::Map(Box::new(item), field.choices),
        Kind::Group(fields) => Type::Group(
            Mapping { shorthand: has_shorthand(fields), ..Mapping::default() }.with_options(fields),
        ),
    }
}

/// A bare value sets the first field, unless the second takes the same values, as `capAdd` and `capDrop` do.
///
/// Later fields are not considered, so that appending one does not take a shorthand away.
fn has_shorthand(fields: &[Field]) -> bool {
    let [first, rest @ ..] = fields else { return false };
    let alike = |other: &Field| {
        (&other.kind, other.format, other.choices) == (&first.kind, first.format, first.choices)
    };
    matches!(first.kind, Kind::String | Kind::List) && !rest.first().is_some_and(alike)
}
