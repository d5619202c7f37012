use super::*;

fn read(text: &str) -> Constraint {
    Constraint::parse("c", text).unwrap()
}

#[test]
fn each_operator_accepts_and_rejects() {
    for (text, yes, no, if_unset) in [
        ("node.labels.a == 1", "1", "1.0", false),
        ("node.labels.a != x", "X", "x", true),
        ("node.labels.a < 10", "9", "", false),
        ("node.labels.a <= 1.5", "1.50", "2", false),
        ("node.labels.a > 2024-01-31", "2024-02-01", "2024-01-31", false),
        ("node.kernel >= 5.15", "5.15.0-91-generic", "5.4.0", false),
        ("node.resources.cpu >= 1.5", "16", "1", false),
        ("node.resources.memory == 1KiB", "1024", "1000", false),
        ("node.zone in [a, \"b,c\"]", "b,c", "b", false),
        ("node.zone not in [a, b]", "c", "b", true),
        ("node.labels.a contains [avx, sse]", "sse, aes,avx", "avx2,sse", false),
        ("node.name =~ /^web-\\d+$/", "web-12", "web-1a", false),
        ("node.name !~ /a==b/", "a", "xa==b", true),
        ("node.runtime.docker.version version \">= 19.3, < 25\"", "19.03.8", "25.0.1", false),
        ("node.labels.a version \"~> 1.2\"", "v1.9", "2.0", false),
        ("node.labels.a version \"= 24\"", "24.0.7+dfsg1", "unknown", false),
    ] {
        let constraint = read(text);
        assert_eq!(constraint.to_string(), text);
        assert_eq!(
            [Some(yes), Some(no), None].map(|one| constraint.accepts(one)),
            [true, false, if_unset],
            "{text}"
        );
    }
    for (text, set) in
        [("node.zone is set", true), ("distinct node.zone", true), ("node.zone is unset", false)]
    {
        assert_eq!([Some(""), None].map(|one| read(text).accepts(one)), [set, !set], "{text}");
    }
}

#[test]
fn spellings_have_one_canonical_form() {
    for (text, canonical) in [
        (" node.zone  NOT  IN['a' ,b, ] ", "node.zone not in [a, b]"),
        ("node.role in [Worker]", "node.role in [agent]"),
        ("node.resources.cpu>500m", "node.resources.cpu > 0.5"),
        ("node.name=~'^a'", "node.name =~ /^a/"),
        ("node.zone is not set", "node.zone is unset"),
        ("node.labels.a contains b,c", "node.labels.a contains [b, c]"),
        ("node.kernel version >=v6", "node.kernel version \">= 6\""),
        ("distinct: node.name", "distinct_hosts"),
        ("distinct node.zone 2", "distinct node.zone limit 2"),
    ] {
        assert_eq!((read(text).to_string().as_str(), read(text).is_stored_as_fields()), (canonical, false));
    }
}

#[test]
fn released_strings_keep_their_meaning() {
    for (text, value) in [
        (" node.labels.a/b=='x y' ", "x y"),
        ("node.name == ' a '", " a "),
        ("node.name != \"'a'\"", "'a'"),
        ("node.name == \"", "\""),
        ("node.labels.in == in [a, b]", "in [a, b]"),
        ("node.os ==~ /a/", "~ /a/"),
        ("node.arch != a >= b", "a >= b"),
    ] {
        let constraint = read(text);
        assert_eq!((constraint.value.as_str(), constraint.is_stored_as_fields()), (value, true));
        assert_eq!(read(&constraint.to_string()), constraint);
    }
}

#[test]
fn errors_point_inside_the_text() {
    for (text, column, words) in [
        ("node.labels.zone = a", 18, "expected == or !="),
        (" zone == a", 2, "did you mean node.zone?"),
        ("node.os ==", 11, "expected a value"),
        ("node.role == leader", 14, "expected manager or agent"),
        ("node.os == a == b", 12, "one comparison only"),
        ("node.labels.a > 1 and node.zone is set", 17, "one comparison only"),
        ("node.labels. == b", 1, "invalid label key"),
        ("node.zone in [ä, b", 19, "expected , or ]"),
        ("node.zone in []", 15, "expected a value"),
        ("node.zone in [a] or b", 18, "unexpected"),
        ("node.name =~ /(/", 15, "invalid regular expression"),
        ("node.name =~ /(a{999}){999}/", 15, "invalid regular expression"),
        ("node.kernel version '> 1, x'", 27, "version range"),
        ("node.resources.memory > much", 25, "invalid size"),
        ("distinct node.zone limit 0", 26, "at least 1"),
        ("", 1, "unknown attribute"),
    ] {
        let reason = Constraint::parse("c", text).unwrap_err().reason;
        assert!(reason.starts_with(&format!("column {column} of ")) && reason.contains(words), "{reason}");
    }
}

#[test]
fn whatever_parses_can_be_stored_and_read_again() {
    let parts = ["", " ", "é", "1", "'", "\"", ",", "[", "]", "/"];
    for operator in ["==", "<", "in [", "contains ", "=~", "version "] {
        for digits in 0..10_000 {
            let operand = [1, 10, 100, 1000].map(|unit| parts[digits / unit % 10]).concat();
            if let Ok(constraint) = Constraint::parse("c", &format!("node.zone {operator}{operand}")) {
                assert_eq!(read(&constraint.to_string()), constraint);
            }
        }
    }
    let grows = format!("node.zone in [{}]", "a,".repeat(200));
    assert_eq!(Constraint::parse("c", &grows).unwrap_err().reason, "longer than 512 bytes");
}
