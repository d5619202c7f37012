//! The data of release 0.4.0.

use super::assert_unmodified;
use super::clusters::{golden, tests_of};
use super::since_0_4::further_tests_of;

const RELEASE: &str = "0.4.0";

tests_of!(RELEASE);
further_tests_of!(RELEASE);

#[test]
fn the_golden_data_is_unmodified() {
    assert_unmodified(&golden(RELEASE), "c347fc36a33a280b9cb863545acb705a8383a325025d3f4d8875a7df7bae93f8");
}
