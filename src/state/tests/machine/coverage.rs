//! Fails when a command, an operation case or a slot action exists that the property tests never get accepted.

use std::collections::BTreeSet;

use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use quorate_base::Rng;
use quorate_state::{
    Command, CommandKind, Operation, Receipt,
    lab::Lab,
    pb::{DiskPair, SlotAction, operation::Area, rollout_operation::Kind},
};

use crate::{generator, properties::MAX_COMMANDS};

/// No area or case has a higher field number.
const MAX_FIELD: u32 = 255;
const SCRIPTS: u64 = 384;

/// The field numbers of an operation's area and of its case.
type Case = (u32, u32);

fn case_of(operation: &Operation) -> Option<Case> {
    let encoded = operation.encode();
    let mut bytes = encoded.as_slice();
    let (area, _) = decode_key(&mut bytes).ok()?;
    decode_varint(&mut bytes).ok()?;
    let (case, _) = decode_key(&mut bytes).ok()?;
    Some((area, case))
}

/// The operation with that case and default contents. The decoder drops a case that it does not know.
fn empty_operation((area, case): Case) -> Option<Operation> {
    [WireType::LengthDelimited, WireType::Varint].into_iter().find_map(|wire_type| {
        let mut inner = Vec::new();
        encode_key(case, wire_type, &mut inner);
        inner.push(0);
        let mut bytes = Vec::new();
        encode_key(area, WireType::LengthDelimited, &mut bytes);
        encode_varint(inner.len() as u64, &mut bytes);
        bytes.extend(inner);
        Operation::decode(&bytes).ok().filter(|operation| case_of(operation).is_some())
    })
}

fn all_operations() -> Vec<Operation> {
    let cases = (1..=MAX_FIELD).flat_map(|area| (1..=MAX_FIELD).map(move |case| (area, case)));
    cases.filter_map(empty_operation).collect()
}

/// What the scripts got accepted.
#[derive(Default)]
struct Accepted {
    kinds: BTreeSet<CommandKind>,
    cases: BTreeSet<Case>,
    actions: BTreeSet<SlotAction>,
    has_standby_disk: bool,
}

impl Accepted {
    fn record(&mut self, command: &Command) {
        self.kinds.insert(command.kind());
        let Command::Operation(operation) = command else { return };
        self.cases.extend(case_of(operation));
        if let Area::Rollout(rollout) = operation.area()
            && let Some(Kind::Step(step)) = &rollout.kind
        {
            self.actions.extend(step.changes.iter().map(|change| change.action()));
        }
    }
}

#[test]
fn the_generator_gets_every_command_accepted() {
    let mut accepted = Accepted::default();
    let mut rng = Rng::seeded(1);
    for _ in 0..SCRIPTS {
        let mut lab = Lab::new();
        for _ in 0..MAX_COMMANDS {
            let envelope = generator::envelope(&lab, rng.next_u64());
            let applied = lab.push(&envelope);
            if !applied.replayed
                && !matches!(applied.outcome, Err(_) | Ok(Receipt::Changed { changed: 0, .. }))
            {
                accepted.record(&envelope.command);
            }
            accepted.has_standby_disk |= lab.state.list::<DiskPair>("").any(|pair| pair.standby.is_some());
        }
    }
    assert!(accepted.has_standby_disk, "no script has paired two synchronous disks");
    let mut operations = all_operations();
    assert!(operations.len() >= 69, "only {} operation cases were found", operations.len());
    operations.retain(|operation| case_of(operation).is_none_or(|case| !accepted.cases.contains(&case)));
    // This area is one message, whose other fields are no cases.
    operations
        .retain(|operation| !matches!(operation.area(), Area::Control(control) if control.tasks.is_empty()));
    assert_eq!(operations, [], "add these operations to the generator");
    assert_eq!(Vec::from_iter(accepted.kinds), CommandKind::ALL);
    let actions: Vec<SlotAction> = (1..64).filter_map(|value| SlotAction::try_from(value).ok()).collect();
    assert_eq!(Vec::from_iter(accepted.actions), actions);
}
