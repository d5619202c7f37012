//! Encoded forms.

use quorate_state::{Record, State};
use quorate_wire::store::{encode_record, write_record};

/// One record.
pub(crate) fn encoded(record: &Record) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_record(record, &mut bytes);
    bytes
}

/// The encoded snapshot of a state.
pub(crate) fn snapshot(state: &State) -> Vec<u8> {
    let mut bytes = Vec::new();
    for record in state.records() {
        write_record(&record, &mut bytes).unwrap();
    }
    bytes
}

/// A log entry of one envelope with these encoded fields.
pub(crate) fn entry(fields: &[u8]) -> Vec<u8> {
    let length = u8::try_from(fields.len()).unwrap();
    [&[0x0a, length], fields].concat()
}
