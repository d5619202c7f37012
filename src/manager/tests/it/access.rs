//! Access rules and the audit log.

mod admission;
mod audit;
mod bad_fields;
mod files;
mod harness;
mod matrix;
mod quotas;
mod reading;
mod scopes;
mod source_hooks;
mod source_runs;
mod source_sharing;
mod sources;
mod stack_apply;
mod stack_fingerprints;
mod stack_history;
mod stack_operations;
mod stack_status;
mod stacks;
mod survival;
mod worst_case;
