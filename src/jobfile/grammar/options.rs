//! Derives keys from the field definitions of `options.proto`.

use quorate_proto::fields::{Field, Format, Kind};

use super::{Choices, Key, Mapping, Type, key};

/// The one field that the parser sets and users cannot.
pub(super) const EXPAND_VARIABLES: &str = "expandVariables";

impl Mapping {
    /// Adds `fields`. A group with the name of an existing group is merged into it.
    pub(super) fn with_options(mut self, fields: &'static [Field]) -> Self {
        for field in fields.iter().filter(|field| field.name != EXPAND_VARIABLES) {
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
    } else if field.choices.is_empty() || field.kind == Kind::Map {
        Type::Scalar
    } else {
        // An empty string, as from `${MODE:-}`, leaves the field unset.
        Type::Choice(Choices { values: field.choices, aliases: vec![("", "")], planned: &[] })
    };
    match field.kind {
        Kind::Bool => Type::Bool,
        Kind::Integer { .. } if field.format == Format::Size => Type::Size,
        Kind::Integer { max } => Type::Integer(0, max),
        Kind::String => item,
        Kind::List if field.format == Format::HostEntry => Type::Hosts,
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
