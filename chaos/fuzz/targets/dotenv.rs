//! Environment files, as `--var-file` and as Compose's `.env` and `env_file`.

#![no_main]

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;
use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use quorate_compose::Options;
use quorate_fuzz::{check_errors, scratch, within_memory};
use quorate_jobfile::Variables;
use quorate_jobfile::document::Problems;

/// Compose limits expansion to 32 MiB by its own estimate, and keeps several copies.
const MAX_MEMORY: usize = 256 << 20;
/// Quoting at most doubles the values, and a file may have 1 MiB.
const MAX_ROUND_TRIP_BYTES: usize = 64 << 10;

type Values = BTreeMap<String, String>;

/// The input file, beside two projects that read it.
static INPUT: LazyLock<PathBuf> = LazyLock::new(|| {
    for (name, env_file) in [("quoted.yaml", ".env"), ("raw.yaml", "[{path: .env, format: raw}]")] {
        fs::write(scratch().join(name), format!("services: {{a: {{image: a, env_file: {env_file}}}}}"))
            .unwrap();
    }
    scratch().join(".env")
});

fuzz_target!(|data: &[u8]| {
    check(data, var_file);
    check(data, |text| compose("quoted.yaml", text));
    if let Err(problems) = within_memory(MAX_MEMORY, || compose("raw.yaml", data)) {
        check_errors(&problems.0, data);
    }
});

/// Whatever is read can be quoted and read again.
fn check(data: &[u8], read: impl Fn(&[u8]) -> Result<Values, Problems>) {
    let values = match within_memory(MAX_MEMORY, || read(data)) {
        Ok(values) => values,
        Err(problems) => return check_errors(&problems.0, data),
    };
    let text = quote(&values);
    if text.len() <= MAX_ROUND_TRIP_BYTES {
        assert_eq!(read(text.as_bytes()), Ok(values), "after quoting as {text:?}");
    }
}

fn quote(values: &Values) -> String {
    let mut text = String::new();
    for (name, value) in values {
        let escapes = [('\\', "\\\\"), ('"', "\\\""), ('$', "\\$"), ('\r', "\\r")];
        let value = escapes.iter().fold(value.clone(), |value, (from, to)| value.replace(*from, to));
        writeln!(text, "{name}=\"{value}\"").unwrap();
    }
    text
}

fn var_file(text: &[u8]) -> Result<Values, Problems> {
    fs::write(&*INPUT, text).unwrap();
    let variables = Variables::from_flags(&[], &[INPUT.display().to_string()], false)?;
    Ok(variables.given().map(|(name, value)| (name.clone(), value.clone())).collect())
}

fn compose(file: &str, text: &[u8]) -> Result<Values, Problems> {
    fs::write(&*INPUT, text).unwrap();
    let options = Options {
        // Naming the file keeps COMPOSE_FILE in the input from selecting another one.
        files: vec![file.to_owned()],
        project_name: Some("shop".into()),
        working_directory: scratch().to_owned(),
        ..Options::default()
    };
    let project = quorate_compose::resolve(&options)?;
    let environment = project["services"]["a"]["environment"].as_object().into_iter().flatten();
    Ok(environment.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned()))).collect())
}
