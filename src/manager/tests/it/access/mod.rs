//! Access rules and the audit log.

mod audit;
mod bad_fields;
mod harness;
mod matrix;
mod scopes;
mod stacks;
