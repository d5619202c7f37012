//! Placement constraints. The input is a constraint, a NUL or a line feed, and the value of a node's attributes.

#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate_base::time::Timestamp;
use quorate_fuzz::{allocated, within_memory};
use quorate_model::{Constraint, Node, NodeFacts, NodeId, NodeStatus, Operator, Revision, RuntimeKind};

/// A match takes scratch space for each state and group of its pattern, and frees it.
const MAX_MEMORY: usize = 16 << 20;
const MAX_CONSTRAINT_BYTES: usize = 512;

fuzz_target!(|data: &[u8]| {
    let Ok(input) = str::from_utf8(data) else { return };
    let (text, value) = input.split_once('\0').or_else(|| input.split_once('\n')).unwrap_or((input, ""));
    let node = node(value);
    let before = allocated();
    let constraint = match within_memory(MAX_MEMORY, || Constraint::parse("constraint", text)) {
        Ok(constraint) => constraint,
        Err(invalid) => return assert!(!invalid.reason.is_empty()),
    };
    let holds = within_memory(MAX_MEMORY, || constraint.holds(&node));
    // Managers keep the constraints of every job, but limit only the size of their text.
    let kept = allocated() - before;
    assert!(kept <= 4096 + 512 * text.len(), "the constraint holds {kept} bytes");
    // The log stores the canonical string, except for the forms of version 1, which may outgrow the limit.
    let canonical = constraint.to_string();
    if !constraint.is_stored_as_fields() || canonical.len() <= MAX_CONSTRAINT_BYTES {
        assert_eq!(Constraint::parse("constraint", &canonical).as_ref(), Ok(&constraint), "as {canonical:?}");
    }
    if let Some(operator) = negation(&constraint.operator) {
        assert_ne!(Constraint { operator, ..constraint }.holds(&node), holds, "the negation agrees");
    }
});

fn negation(operator: &Operator) -> Option<Operator> {
    match operator {
        Operator::Equal => Some(Operator::NotEqual),
        Operator::In(items) => Some(Operator::NotIn(items.clone())),
        Operator::Matches(pattern) => Some(Operator::NotMatches(pattern.clone())),
        Operator::Set => Some(Operator::Unset),
        _ => None,
    }
}

/// A node that reports `value` wherever an agent is free to choose.
fn node(value: &str) -> Node {
    let facts = NodeFacts {
        hostname: value.into(),
        os: value.into(),
        arch: value.into(),
        kernel: value.into(),
        labels: ["a", "zone"].map(|key| (key.into(), value.into())).into(),
        runtimes: [(RuntimeKind::Docker, value.into())].into(),
        ..NodeFacts::default()
    };
    Node {
        id: NodeId(1),
        name: "n1".parse().unwrap(),
        agent: String::new(),
        facts,
        status: NodeStatus::Ready,
        reason: String::new(),
        eligible: true,
        labels: [].into(),
        drain: None,
        manager: false,
        status_since: Timestamp::EPOCH,
        runtime_lost_at: None,
        created: Revision(1),
        changed: Revision(1),
    }
}
