//! The data of release 0.2.0.

use super::assert_unmodified;
use super::clusters::{golden, tests_of};

const RELEASE: &str = "0.2.0";

tests_of!(RELEASE);

#[test]
fn the_golden_data_is_unmodified() {
    assert_unmodified(&golden(RELEASE), "a90c68f38333339be40dce76d2a193cd1d9817ffd98006996cc4eabc4bb5cf01");
}
