//! Access rules and the audit log.

mod audit;
mod bad_fields;
mod harness;
mod matrix;
mod quotas;
mod reading;
mod scopes;
mod stacks;
