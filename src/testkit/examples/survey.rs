//! Runs seeds and groups all failures by invariant, where the tests stop at the first.
//!
//! `cargo run -p quorate-testkit --example survey FIRST COUNT`

use std::collections::BTreeMap;

use quorate_testkit::world::{self, Failure};

/// The failures that are printed for each kind.
const SHOWN: usize = 3;
/// Failures are of one kind if this many letters of their descriptions agree.
const KIND_LETTERS: usize = 70;

fn main() -> Result<(), String> {
    let number = |position| std::env::args().nth(position).and_then(|text| text.parse::<u64>().ok());
    let (first, count) = number(1).zip(number(2)).ok_or("usage: survey FIRST COUNT")?;
    let mut kinds: BTreeMap<(&str, String), Vec<Failure>> = BTreeMap::new();
    for failure in (first..first + count).filter_map(|seed| world::run(seed).err()) {
        let words = failure.detail.split(' ').filter(|word| word.chars().all(char::is_alphabetic));
        let kind = words.flat_map(str::chars).take(KIND_LETTERS).collect();
        kinds.entry((failure.invariant, kind)).or_default().push(failure);
    }
    for ((invariant, _), failures) in &kinds {
        println!("{} of {count} seeds break {invariant:?}", failures.len());
        for Failure { seed, at_ms, detail, .. } in failures.iter().take(SHOWN) {
            println!("    {seed} at {at_ms} ms: {detail:.240}");
        }
    }
    if kinds.is_empty() { Ok(()) } else { Err("some seeds failed".to_owned()) }
}
