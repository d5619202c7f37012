//! Integration tests of `quorate-scheduler`.

#![cfg(test)]

mod oracle;
mod placement;
mod rules;
mod rules_oracle;
