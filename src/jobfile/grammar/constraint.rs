//! The mapping forms of a constraint.

use std::sync::LazyLock;

use super::{Choices, Mapping, Type, key};
use crate::variables::Scope;

/// `{attribute, operator, value}`
pub(crate) static COMPARISON: LazyLock<Mapping> = LazyLock::new(|| {
    let operators = Choices {
        values: &[
            "==", "!=", "<", "<=", ">", ">=", "in", "not in", "=~", "!~", "contains", "version", "is set",
            "is unset",
        ],
        // Nomad's names.
        aliases: vec![
            ("=", "=="),
            ("regexp", "=~"),
            ("set_contains", "contains"),
            ("is_set", "is set"),
            ("is_not_set", "is unset"),
        ],
        planned: &[],
    };
    Mapping::of(vec![
        key("attribute", Type::String, "node.zone", "The node attribute to test.").required(),
        key("operator", Type::Choice(operators), "in", "The test.").default("=="),
        key("value", Type::List(Box::new(Type::Scalar)), "a", "The operand: a value, or a list of values.")
            .known_as(&["values"])
            .scope(Scope::FreeText),
    ])
});

/// `{distinct, limit}`
pub(crate) static DISTINCT: LazyLock<Mapping> = LazyLock::new(|| {
    Mapping::of(vec![
        key("distinct", Type::String, "node.zone", "The node attribute in which replicas differ.").required(),
        key("limit", Type::Integer(1, u32::MAX.into()), "2", "The most replicas for each value.")
            .default("1"),
    ])
});
