//! Reads the structure of a policy file. The managers validate its verbs and resources.

use quorate_jobfile::document::{
    self, Entry, Node, Problem, Problems, Report, Source, Value, did_you_mean, fields,
};
use quorate_wire::api::{Policy, PolicyRule};

/// The policy, and its tree for locating later errors.
pub(super) fn parse(source: &Source) -> Result<(Policy, Node), Problems> {
    let mut report = Report::default();
    let mut documents = document::parse(source, &mut report)?;
    documents.retain(|document| document.value != Value::Null);
    let Ok([root]) = <[Node; 1]>::try_from(documents) else {
        return Err(
            Problem::of_file(&source.name, "expected exactly one policy, with a name and rules").into()
        );
    };
    let mut policy = Policy::default();
    for entry in entries(&root, &mut report) {
        match entry.key.as_str() {
            "name" => policy.name = text(&entry.node, &mut report),
            "description" if entry.node.value == Value::Null => {}
            "description" => policy.description = text(&entry.node, &mut report),
            "rules" => policy.rules = items(&entry.node).iter().map(|node| rule(node, &mut report)).collect(),
            // `policy inspect` prints it.
            "builtIn" => {}
            _ => unknown(entry, ["name", "description", "rules"], &mut report),
        }
    }
    if report.is_empty() { Ok((policy, root)) } else { Err(report.into_problems(source)) }
}

fn rule(node: &Node, report: &mut Report) -> PolicyRule {
    let mut rule = PolicyRule::default();
    for entry in entries(node, report) {
        let words = match entry.key.as_str() {
            "verbs" | "verb" => &mut rule.verbs,
            "resources" | "resource" => &mut rule.resources,
            "namespaces" | "namespace" => &mut rule.namespaces,
            _ => {
                unknown(entry, ["verbs", "resources", "namespaces"], report);
                continue;
            }
        };
        for item in items(&entry.node) {
            words.extend(text(item, report).split(',').map(|word| word.trim().to_owned()));
        }
        // The API would take an empty list of namespaces for all of them.
        if words.is_empty() {
            report.push(entry.key_at, format!("{}: must not be empty; \"*\" means all", entry.key));
        }
    }
    rule
}

fn entries<'a>(node: &'a Node, report: &mut Report) -> &'a [Entry] {
    if let Value::Table(entries) = &node.value {
        return entries;
    }
    report.push(node.at, format!("expected a mapping, found {}", node.value.describe()));
    &[]
}

/// A single value counts as a list of one.
fn items(node: &Node) -> &[Node] {
    match &node.value {
        Value::List(items) => items,
        Value::Null => &[],
        _ => std::slice::from_ref(node),
    }
}

fn text(node: &Node, report: &mut Report) -> String {
    fields::scalar(node).map_err(|why| report.push(node.at, why)).unwrap_or_default()
}

fn unknown(entry: &Entry, known: [&str; 3], report: &mut Report) {
    let advice = did_you_mean(&entry.key, known)
        .map_or_else(|| format!("use {}", known.join(", ")), |word| format!("did you mean {word}?"));
    report.push(entry.key_at, format!("unknown key {:?}: {advice}", entry.key));
}

#[cfg(test)]
mod tests {
    use quorate_base::Rng;
    use quorate_jobfile::document::Format;

    use super::*;

    const CLEAN: &str = "name: p\nrules:\n- {namespaces: [shop], verbs: [read, exec], resources: [task]}\n";

    fn read(text: &str, format: Format) -> Result<Policy, Problems> {
        parse(&Source { name: "p".into(), text: text.into(), format }).map(|(policy, _)| policy)
    }

    #[test]
    fn other_spellings_give_the_same_policy() {
        let clean = read(CLEAN, Format::Yaml).unwrap();
        assert_eq!(clean.rules[0].verbs, ["read", "exec"]);
        for (text, format) in [
            (
                "---\nname: p\nrules:\n  verbs: read, exec\n  resource: task\n  namespace: shop\n---\n",
                Format::Yaml,
            ),
            (
                "name = 'p'\n[[rules]]\nverbs = ['read', 'exec']\nresources = 'task'\nnamespaces = 'shop'",
                Format::Toml,
            ),
            (&serde_json::to_string(&clean).unwrap(), Format::Json),
        ] {
            assert_eq!(read(text, format).unwrap(), clean, "{text}");
        }
    }

    #[test]
    fn no_fuzzed_typo_widens_a_rule_to_all_namespaces() {
        for empty in ["[]", "~"] {
            assert!(read(&CLEAN.replace("[shop]", empty), Format::Yaml).is_err());
        }
        let mut rng = Rng::seeded(5);
        let typos = ["", " ", "\n", ":", ",", "[", "}", "#", "'", "é", "x", "\t", "-"];
        for _ in 0..1000 {
            let mut text = CLEAN.to_owned();
            let at = rng.below(CLEAN.len() as u64) as usize;
            text.replace_range(at..at + rng.below(2) as usize, rng.pick(&typos).unwrap());
            match read(&text, Format::Yaml) {
                Ok(policy) => assert!(policy.rules.iter().all(|rule| !rule.namespaces.is_empty()), "{text}"),
                Err(problems) => assert!(!problems.0.is_empty(), "{text}"),
            }
        }
    }
}
