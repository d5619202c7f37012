//! Placement constraints, such as `node.labels.zone in [a, b]`.
//!
//! The state machine evaluates them, so the meaning of an accepted string must never change.

mod attribute;
mod parse;
mod pattern;
#[cfg(test)]
mod tests;
mod version;

use std::{cmp::Ordering, fmt};

pub use attribute::Attribute;
pub use pattern::Pattern;
pub use version::VersionRange;

use crate::{Invalid, Node};

/// How a constraint tests its attribute.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operator {
    /// `==`
    Equal,
    /// `!=`
    NotEqual,
    /// `<`
    Less,
    /// `<=`
    AtMost,
    /// `>`
    Greater,
    /// `>=`
    AtLeast,
    /// `in [a, b]`
    In(Vec<String>),
    /// `not in [a, b]`
    NotIn(Vec<String>),
    /// `contains a`: the attribute is a comma-separated list with all of these items.
    Contains(Vec<String>),
    /// `=~ /pattern/`
    Matches(Pattern),
    /// `!~ /pattern/`
    NotMatches(Pattern),
    /// `version ">= 1, < 2"`
    Version(VersionRange),
    /// `is set`
    Set,
    /// `is unset`
    Unset,
    /// `distinct`: at most this many replicas for each value. A node alone only needs to have the attribute.
    Distinct(u32),
}

/// One condition that a node must meet.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Constraint {
    /// What is tested.
    pub attribute: Attribute,
    /// The test.
    pub operator: Operator,
    /// The operand of the six comparisons; empty for the other operators.
    pub value: String,
}

impl Constraint {
    /// Parses the string form.
    ///
    /// # Errors
    /// [`Invalid`] at `path`, with the column inside the text.
    pub fn parse(path: &str, text: &str) -> Result<Self, Invalid> {
        let constraint = parse::constraint(text).map_err(|why| Invalid::new(path, why))?;
        // The other forms are stored as their canonical string, which may be longer than the input.
        if !constraint.is_stored_as_fields() {
            let canonical = constraint.to_string();
            if canonical != text {
                return parse::constraint(&canonical).map_err(|why| Invalid::new(path, why));
            }
        }
        Ok(constraint)
    }

    /// Whether its attribute, operator and value are stored separately, instead of its canonical string.
    #[must_use]
    pub fn is_stored_as_fields(&self) -> bool {
        matches!(self.attribute, Attribute::Name | Attribute::Os | Attribute::Arch | Attribute::Label(_))
            && matches!(self.operator, Operator::Equal | Operator::NotEqual)
    }

    /// Whether `node` meets the condition.
    #[must_use]
    pub fn holds(&self, node: &Node) -> bool {
        self.accepts(self.attribute.of(node).as_deref())
    }

    /// Whether a value of the attribute meets the condition. As in Swarm, a missing one meets only the negations.
    pub(crate) fn accepts(&self, actual: Option<&str>) -> bool {
        let Some(actual) = actual else {
            return matches!(
                self.operator,
                Operator::NotEqual | Operator::NotIn(_) | Operator::NotMatches(_) | Operator::Unset
            );
        };
        let equals = |value: &String| self.attribute.equal(actual, value);
        let order = || self.attribute.compare(actual, &self.value);
        match &self.operator {
            Operator::Equal => equals(&self.value),
            Operator::NotEqual => !equals(&self.value),
            Operator::Less => order().is_some_and(Ordering::is_lt),
            Operator::AtMost => order().is_some_and(Ordering::is_le),
            Operator::Greater => order().is_some_and(Ordering::is_gt),
            Operator::AtLeast => order().is_some_and(Ordering::is_ge),
            Operator::In(values) => values.iter().any(equals),
            Operator::NotIn(values) => !values.iter().any(equals),
            Operator::Contains(items) => {
                items.iter().all(|item| actual.split(',').any(|part| part.trim() == item))
            }
            Operator::Matches(pattern) => pattern.is_match(actual),
            Operator::NotMatches(pattern) => !pattern.is_match(actual),
            Operator::Version(range) => range.contains(actual),
            Operator::Set | Operator::Distinct(_) => true,
            Operator::Unset => false,
        }
    }
}

/// Formats the operand of `in`, quoting the items that need it.
#[must_use]
pub fn format_list(items: &[String]) -> String {
    let quoted = items.iter().map(|item| {
        let plain = item.trim() == item && !item.starts_with(['"', '\'']) && !item.contains([',', ']']);
        match (plain, item.contains('"')) {
            (true, _) => item.clone(),
            (false, true) => format!("'{item}'"),
            (false, false) => format!("\"{item}\""),
        }
    });
    format!("[{}]", quoted.collect::<Vec<_>>().join(", "))
}

impl fmt::Display for Constraint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { attribute, operator, value } = self;
        // Quote anything that parsing would strip, so that the constraint round-trips.
        let quote = if parse::unquote(value.trim()) == value { "" } else { "\"" };
        match operator {
            Operator::Equal => write!(f, "{attribute} == {quote}{value}{quote}"),
            Operator::NotEqual => write!(f, "{attribute} != {quote}{value}{quote}"),
            Operator::Less => write!(f, "{attribute} < {quote}{value}{quote}"),
            Operator::AtMost => write!(f, "{attribute} <= {quote}{value}{quote}"),
            Operator::Greater => write!(f, "{attribute} > {quote}{value}{quote}"),
            Operator::AtLeast => write!(f, "{attribute} >= {quote}{value}{quote}"),
            Operator::In(items) => write!(f, "{attribute} in {}", format_list(items)),
            Operator::NotIn(items) => write!(f, "{attribute} not in {}", format_list(items)),
            Operator::Contains(items) => write!(f, "{attribute} contains {}", format_list(items)),
            Operator::Matches(pattern) => write!(f, "{attribute} =~ {pattern:?}"),
            Operator::NotMatches(pattern) => write!(f, "{attribute} !~ {pattern:?}"),
            Operator::Version(range) => write!(f, "{attribute} version \"{range}\""),
            Operator::Set => write!(f, "{attribute} is set"),
            Operator::Unset => write!(f, "{attribute} is unset"),
            Operator::Distinct(1) if *attribute == Attribute::Name => f.write_str("distinct_hosts"),
            Operator::Distinct(1) => write!(f, "distinct {attribute}"),
            Operator::Distinct(limit) => write!(f, "distinct {attribute} limit {limit}"),
        }
    }
}
