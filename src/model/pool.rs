//! Node pools. A job that asks for no pool has the implicit constraint `node.pool == default`.

use std::sync::LazyLock;

use crate::{Attribute, Constraint, Node, Operator, Placement};

/// The node label that names its pool.
pub const POOL_LABEL: &str = "quorate.pool";
/// The pool of nodes without that label.
pub const DEFAULT_POOL: &str = "default";

static IN_DEFAULT_POOL: LazyLock<Constraint> = LazyLock::new(|| Constraint {
    attribute: Attribute::Pool,
    operator: Operator::Equal,
    value: DEFAULT_POOL.to_owned(),
});

impl Node {
    /// Its pool, unless that is the default one.
    #[must_use]
    pub fn pool(&self) -> Option<&str> {
        self.label(POOL_LABEL).filter(|pool| !pool.is_empty() && *pool != DEFAULT_POOL)
    }
}

impl Placement {
    /// The constraints, followed by the implicit one if the job asks for no pool.
    pub fn effective_constraints(&self) -> impl Iterator<Item = &Constraint> {
        let implicit: Option<&Constraint> =
            if self.constraints.iter().any(asks_for_pool) { None } else { Some(&*IN_DEFAULT_POOL) };
        self.constraints.iter().chain(implicit)
    }
}

/// Excluding one pool does not ask for all the others.
fn asks_for_pool(constraint: &Constraint) -> bool {
    match &constraint.attribute {
        Attribute::Pool => !constraint.accepts(None) || !constraint.accepts(Some(DEFAULT_POOL)),
        Attribute::Label(key) => key == POOL_LABEL && !constraint.accepts(None),
        _ => false,
    }
}
