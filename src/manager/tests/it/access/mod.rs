//! Access rules and the audit log.

mod audit;
mod bad_fields;
mod harness;
mod matrix;
mod quotas;
mod scopes;
mod stacks;
