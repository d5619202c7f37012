//! Version ranges. Nodes report versions such as `19.03.8` and `5.15.0-91-generic`, which semantic versioning rejects
//! or takes for prereleases, so only the leading numbers count.

use std::{cmp::Ordering, fmt, iter};

/// Comparisons that a version must all satisfy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct VersionRange(Vec<(&'static str, Vec<u64>)>);

impl VersionRange {
    /// Parses `>= 1.2, < 2`. The error is the invalid part of `text`.
    pub(super) fn parse(text: &str) -> Result<Self, &str> {
        let bounds = text.split(',').map(str::trim_start).map(|part| {
            let mut operators = [">=", "<=", "!=", "==", "~>", ">", "<", "="].into_iter();
            let (operator, rest) =
                operators.find_map(|one| Some((one, part.strip_prefix(one)?))).unwrap_or(("=", part));
            let operator = if operator == "==" { "=" } else { operator };
            parse(rest.trim()).map(|bound| (operator, bound)).ok_or(part)
        });
        bounds.collect::<Result<_, _>>().map(Self)
    }

    pub(super) fn contains(&self, actual: &str) -> bool {
        self.0.iter().all(|(operator, bound)| {
            compare(actual, bound).is_some_and(|order| match *operator {
                ">=" => order.is_ge(),
                "<=" => order.is_le(),
                ">" => order.is_gt(),
                "<" => order.is_lt(),
                "!=" => order.is_ne(),
                "~>" => {
                    let fixed = &bound[..(bound.len() - 1).max(1)];
                    order.is_ge() && compare(actual, fixed).is_some_and(Ordering::is_eq)
                }
                _ => order.is_eq(),
            })
        })
    }
}

/// The numbers of `1.2.3` or `v1.2`; never empty.
pub(super) fn parse(text: &str) -> Option<Vec<u64>> {
    text.strip_prefix('v').unwrap_or(text).split('.').map(|number| number.parse().ok()).collect()
}

/// Compares as many numbers as `bound` has, so 24.0.7 equals 24.
pub(super) fn compare(actual: &str, bound: &[u64]) -> Option<Ordering> {
    let actual = actual.strip_prefix('v').unwrap_or(actual);
    let leading = actual.split(|c: char| !c.is_ascii_digit() && c != '.').next()?;
    let numbers = parse(leading.trim_end_matches('.'))?;
    Some(numbers.into_iter().chain(iter::repeat(0)).take(bound.len()).cmp(bound.iter().copied()))
}

impl fmt::Display for VersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (operator, bound)) in self.0.iter().enumerate() {
            let numbers: Vec<String> = bound.iter().map(ToString::to_string).collect();
            write!(f, "{}{operator} {}", if index == 0 { "" } else { ", " }, numbers.join("."))?;
        }
        Ok(())
    }
}
