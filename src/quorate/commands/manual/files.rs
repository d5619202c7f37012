//! Loads the Compose and job files of a page.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Component, Path};

use quorate_jobfile::document::{Format, Node, Problem, Problems, Value};
use quorate_jobfile::{LoadOptions, Variables};

use super::Findings;
use super::markdown::{Block, Page};

/// Values for the variables of an example. One of them suits each kind of key.
const STAND_INS: [&str; 4] = ["1", "example.com", "/srv/example", "1GiB"];
const HOW_TO_FENCE: &str = "this YAML is neither a Compose file (top-level `services:`) nor a job file (top-level `name:`): \
                            complete it, show a change as ```diff, or say what it is, as in ```yaml workflow";

type Values = BTreeMap<String, String>;

enum Content {
    Compose,
    Job(Format),
    /// YAML for another program, or another of our formats.
    Labelled,
    /// YAML that does not say what it is.
    Unknown,
}

fn content(block: &Block) -> Option<Content> {
    let has = |key: &str| block.text.lines().any(|line| line.split([':', ' ', '=']).next() == Some(key));
    let has_any = |keys: &[&str]| keys.iter().any(|key| has(key));
    let is_job = block.label == "job" || (block.label.is_empty() && has("apiVersion"));
    Some(match (block.language.as_str(), block.label.as_str()) {
        ("toml", _) if is_job => Content::Job(Format::Toml),
        ("json", _) if is_job => Content::Job(Format::Json),
        _ if !block.is_yaml() => return None,
        _ if is_job => Content::Job(Format::Yaml),
        (_, "compose") => Content::Compose,
        (_, "") if has_any(&["services", "x-quorate", "include"]) => Content::Compose,
        // Both formats have `volumes` and `secrets`.
        (_, "") if has("name") => Content::Job(Format::Yaml),
        (_, "") if has_any(&["volumes", "secrets"]) => Content::Compose,
        (_, "") => Content::Unknown,
        _ => Content::Labelled,
    })
}

pub(super) fn check(page: &Page) -> Findings {
    let mut findings = Findings::default();
    for block in &page.blocks {
        let problems = match content(block) {
            None => continue,
            Some(Content::Compose) => with_variables(block, |values| load_compose(block, values)),
            Some(Content::Job(format)) => with_variables(block, |values| load_job(block, format, values)),
            Some(Content::Labelled) => block.parse_yaml().err().unwrap_or_default().0,
            Some(Content::Unknown) => vec![Problem::of_file("", HOW_TO_FENCE)],
        };
        findings.count += 1;
        for problem in problems {
            findings.fault(block.line + problem.line, problem.message);
        }
    }
    findings
}

/// The problems that remain when the example's variables have the values that suit it best.
fn with_variables(block: &Block, load: impl Fn(&Values) -> Result<(), Problems>) -> Vec<Problem> {
    if load(&Values::new()).is_ok() {
        return Vec::new();
    }
    let problems_with = |values: &Values| load(values).err().unwrap_or_default().0;
    let names = variable_names(&block.text);
    let mut values =
        Values::from_iter(names.iter().map(|name| ((*name).to_owned(), STAND_INS[0].to_owned())));
    let mut problems = problems_with(&values);
    for name in names {
        for stand_in in STAND_INS.into_iter().skip(1).map(Some).chain([None]) {
            let mut other = values.clone();
            other.remove(name);
            other.extend(stand_in.map(|value| (name.to_owned(), value.to_owned())));
            let remaining = problems_with(&other);
            if remaining.len() < problems.len() {
                values = other;
                problems = remaining;
            }
        }
    }
    problems
}

/// The words that may be variables. One with a default is left out, so that the default is checked.
fn variable_names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let is_variable = |word: &&str| {
        let is_in_capitals = !word.contains(|c: char| c.is_ascii_lowercase());
        let has_default = [":-", "-"].iter().any(|sign| text.contains(&format!("${{{word}{sign}")));
        word.starts_with(|c: char| c.is_ascii_alphabetic())
            && (is_in_capitals || text.contains(&format!("${{{word}}}")))
            && !has_default
    };
    words.filter(is_variable).collect()
}

fn load_job(block: &Block, format: Format, values: &Values) -> Result<(), Problems> {
    let flags = Vec::from_iter(values.iter().map(|(name, value)| format!("{name}={value}")));
    let variables = Variables::from_flags(&flags, &[], false)?;
    let options = LoadOptions { format: Some(format), namespace: None, variables };
    quorate_jobfile::load_text("job", &block.text, &options).map(drop)
}

fn load_compose(block: &Block, values: &Values) -> Result<(), Problems> {
    let temporary = tempfile::tempdir().unwrap();
    // An example may name files in a parent directory.
    let directory = temporary.path().join("repository/example");
    fs::create_dir_all(&directory).unwrap();
    for root in block.parse_yaml().unwrap_or_default() {
        supply_compose_files(&root, &directory)?;
    }
    let mut environment = values.clone();
    environment.extend(["HOME", "PWD"].map(|name| (name.to_owned(), directory.display().to_string())));
    let options = quorate_compose::Options {
        working_directory: directory,
        environment,
        profiles: vec!["*".to_owned()],
        allow_missing_files: true,
        ..quorate_compose::Options::default()
    };
    quorate_compose::load_text("compose.yaml", &block.text, &options).map(drop)
}

/// Writes the files of `include` and `extends`. Loading can do without any other file.
fn supply_compose_files(root: &Node, directory: &Path) -> Result<(), Problem> {
    let mut files = BTreeMap::<&str, BTreeSet<String>>::new();
    let includes = root.get("include").map(|entry| children(&entry.node)).unwrap_or_default();
    for (index, include) in includes.into_iter().enumerate() {
        let paths = include.get("path").map_or(include, |entry| &entry.node);
        for path in children(paths).into_iter().chain([paths]).filter_map(text) {
            files.entry(path).or_default().insert(format!("included-{index}"));
        }
    }
    let services = root.get("services").map(|entry| children(&entry.node)).unwrap_or_default();
    for extends in services.into_iter().filter_map(|service| service.get("extends")) {
        let field = |key: &str| text(&extends.node.get(key)?.node);
        if let Some((path, service)) = field("file").zip(field("service")) {
            files.entry(path).or_default().insert(service.to_owned());
        }
    }
    for (path, services) in files {
        let parents = Path::new(path).components().filter(|part| *part == Component::ParentDir).count();
        if Path::new(path).is_absolute() || parents > 2 {
            return Err(Problem::of_file(
                "",
                format!("the test cannot supply {path}: name a file near the project"),
            ));
        }
        let file = directory.join(path);
        let services = Vec::from_iter(services.iter().map(|name| format!("  {name}: {{image: example}}\n")));
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, format!("services:\n{}", services.concat())).unwrap();
    }
    Ok(())
}

fn children(node: &Node) -> Vec<&Node> {
    match &node.value {
        Value::List(items) => items.iter().collect(),
        Value::Table(entries) => entries.iter().map(|entry| &entry.node).collect(),
        _ => Vec::new(),
    }
}

fn text(node: &Node) -> Option<&str> {
    if let Value::Text(text) = &node.value { Some(text) } else { None }
}

#[test]
fn wrong_files_are_reported_at_their_lines() {
    let page = Page::parse(
        r#"```yaml
include: [db/compose.yaml]
services:
  web: {image: "web:${TAG:?}", env_file: web.env, volumes: ["./site:/site:ro"], ports: ["${PORT}:80"]}
  worker: {extends: {file: ../base.yaml, service: base}, working_dir: "${DIRECTORY:?}"}
```
```yaml
services:
  web: {image: web, x-quorate: {survives: node-loss}}
```
```yaml
apiVersion: quorate/v1
name: web
image: web:${TAG}
```
```toml job
apiVersion = "quorate/v1"
name = "web"
image = "web"
replicas = "many"
```
```yaml
deploy: {replicas: 2}
```
```yaml prometheus
scrape_configs: []
```
"#,
    );
    let findings = check(&page);
    assert_eq!(findings.lines(), [9, 20, 22], "{findings:#?}");
    assert_eq!(findings.count, 6);
}
