//! States that agree, differ, or cannot be compared.

use quorate_client::Try;
use quorate_wire::api::{StateDigest, StateDivergence};

use super::*;

fn digests_of(name: &str, digests: &[(u64, &str)]) -> ManagerResponse<ListStateDigestsResponse> {
    let one = |(revision, digest): &(u64, &str)| StateDigest {
        revision: *revision,
        digest: (*digest).into(),
        took: None,
    };
    let meta = Some(ResponseMeta { manager: name.into(), ..ResponseMeta::default() });
    let response = ListStateDigestsResponse { meta, digests: digests.iter().map(one).collect() };
    ManagerResponse { endpoint: format!("{name}:7420"), answer: Ok(response) }
}

fn compared(responses: &[ManagerResponse<ListStateDigestsResponse>]) -> (u64, String, String, String) {
    let found = Comparison::new(responses);
    (found.revision, found.same.join(" "), found.other.join(" "), found.behind.join(" "))
}

#[test]
fn states_are_compared_at_the_newest_revision_that_most_managers_have() {
    let m1 = digests_of("m1", &[(7, "a"), (9, "b")]);
    let m2 = digests_of("m2", &[(7, "a"), (9, "b")]);
    let all = |third| [m1.clone(), m2.clone(), third];
    let result = |revision, same: &str, other: &str, behind: &str| {
        (revision, same.to_owned(), other.to_owned(), behind.to_owned())
    };
    assert_eq!(compared(&all(digests_of("m3", &[(9, "b")]))), result(9, "m1 m2 m3", "", ""));
    assert_eq!(compared(&all(digests_of("m3", &[(9, "x")]))), result(9, "m1 m2", "m3", ""));
    assert_eq!(compared(&all(digests_of("m3", &[(7, "a")]))), result(7, "m1 m2 m3", "", ""));
    assert_eq!(compared(&all(digests_of("m3", &[(8, "c")]))), result(9, "m1 m2", "", "m3"));
    assert_eq!(compared(&[m1, digests_of("m2", &[(9, "x")])]), result(9, "", "m1 m2", ""), "nobody is right");
    assert_eq!(compared(&[]), result(0, "", "", ""));
}

#[test]
fn a_difference_is_shown_with_its_manager() {
    let failed = Try { endpoint: "m4:7420".into(), times: 1, failure: "request timed out".into() };
    let silent: ManagerResponse<ListStateDigestsResponse> =
        ManagerResponse { endpoint: "m4:7420".into(), answer: Err(failed) };
    let responses = [
        digests_of("m2", &[(9, "bb")]),
        digests_of("m1", &[(9, "bb")]),
        digests_of("m3", &[(9, "xx")]),
        silent,
    ];
    let text = Comparison::new(&responses).to_text(&super::silent(&responses), &Layout::plain());
    assert_eq!(
        text.unwrap(),
        "\
states at revision 9
NAME  DIGEST  STATE
m1    bb      same
m2    bb      same
m3    xx      differs
! m4:7420 is unreachable: request timed out"
    );
}

#[test]
fn two_managers_that_find_each_other_different_are_one_line() {
    let differs = |other: &str| {
        vec![StateDivergence { manager: other.into(), revision: 9, ..StateDivergence::default() }]
    };
    let one = differs("m3");
    let two = differs("m1");
    let lines = divergences([("m1".to_owned(), &one[..]), ("m3".to_owned(), &two[..])].into_iter());
    assert_eq!(
        lines,
        ["m1 and m3 have diverged at revision 9: run quorate raft verify to find the one that differs"]
    );
}
