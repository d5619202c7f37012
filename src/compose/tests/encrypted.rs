//! Encrypted files, with the real `sops`.

use std::collections::BTreeMap;
use std::net::{TcpListener, TcpStream};
use std::process::Command;

use quorate_model::secret::env_value;

use super::*;
use crate::{AgeIdentity, BuildSecret};

/// The recipient of [`test_key`].
const RECIPIENT: &str = "age19ljhmg68e43yx9fgm2k9lwefquc0la5y4lzvlshdjzv47kxt8d6qr9vf4p";
const ENV_FILE: &str = "services:\n  a: {image: a, env_file: values}";
const SECRET: &str = "services: {a: {image: a, secrets: [s]}}\nsecrets: {s: {file: values}}";
/// The same variable in each format, as SOPS prints it.
const FORMATS: [(&str, &str); 5] = [
    ("dotenv", "A=hunter2\n"),
    ("yaml", "A: hunter2\n"),
    ("json", "{\n\t\"A\": \"hunter2\"\n}\n"),
    ("ini", "A = hunter2\n"),
    ("binary", "A=hunter2"),
];

/// The key whose bits are all 0.
fn test_key() -> String {
    format!("AGE-SECRET-KEY-1{}8H00W3", "Q".repeat(52))
}

/// The key whose bits are all 1.
fn wrong_key() -> AgeIdentity {
    AgeIdentity::new(format!("AGE-SECRET-KEY-1{}S9FV78X", "L".repeat(51)))
}

fn encrypt(format: &str, plain: impl AsRef<[u8]>) -> String {
    let mut command = Command::new("sops");
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap());
    command.args(["--config", "/dev/null", "--encrypt", "--age", RECIPIENT]);
    command.args(["--input-type", format, "--output-type", format, "/dev/stdin"]);
    let output = crate::decrypt::pipe(&mut command, plain.as_ref())
        .expect("sops must be on the PATH: `make test` installs it in target/tools/bin");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn prepare(compose: &str, files: &[(&str, &str)]) -> (tempfile::TempDir, Options) {
    let root = tempfile::tempdir().unwrap();
    let working_directory = root.path().join("shop");
    write(&working_directory.join("compose.yaml"), compose);
    for (name, text) in files {
        write(&working_directory.join(name), text);
    }
    (
        root,
        Options { working_directory, age_identity: Some(AgeIdentity::new(test_key())), ..Options::default() },
    )
}

fn load(compose: &str, values: &str) -> Result<Project, Problems> {
    let (_root, options) = prepare(compose, &[("values", values)]);
    crate::load(&options)
}

/// The variables that the first service's task gets.
fn delivered(project: &Project) -> BTreeMap<String, String> {
    let container = project.services[0].spec.main_container().unwrap();
    let mut variables = BTreeMap::new();
    for (name, value) in &container.env {
        variables.insert(name.clone(), value.clone());
    }
    for reference in &container.options.secrets {
        let secret = project.data.iter().find(|data| data.name == reference.name).unwrap();
        let value = env_value(secret.content.as_ref().unwrap()).unwrap();
        variables.insert(reference.env.clone(), value.to_owned());
    }
    variables
}

#[test]
fn every_format_is_recognized_by_its_content() {
    for (format, plain) in FORMATS {
        let written = encrypt(format, plain);
        for text in [format!("\u{feff}{}", written.replace('\n', "\r\n")), written] {
            assert_eq!(delivered(&load(ENV_FILE, &text).unwrap())["A"], "hunter2", "{format}");
            assert_eq!(load(SECRET, &text).unwrap().data[0].content.as_deref(), Some(plain.as_bytes()));
        }
    }
    let bytes = vec![0_u8, 0xff, b'\r', b'\n'];
    assert_eq!(load(SECRET, &encrypt("binary", &bytes)).unwrap().data[0].content, Some(bytes));
}

#[test]
fn values_are_those_of_the_plain_file() {
    let plain = "\u{feff}A='a$b #c'\r\nB=\"x\\n\\\"y\\n\" # note\nexport C=a\\nb#c\nD=${A}$$\nE=\nF_unencrypted=f\r\n";
    let expected = load(ENV_FILE, plain).unwrap().resolved()["services"]["a"]["environment"].clone();
    for format in ["dotenv", "binary"] {
        let project = load(ENV_FILE, &encrypt(format, plain)).unwrap();
        assert_eq!(serde_json::json!(delivered(&project)), expected, "{format}");
        assert_eq!(project.to_yaml().contains("F_unencrypted: f"), format == "dotenv");
    }
    let project = load(ENV_FILE, &encrypt("yaml", "Z: |\n  '$a' #b\nA: 5\n")).unwrap();
    assert_eq!(Vec::from_iter(delivered(&project).into_values()), ["5", "'$a' #b\n"]);
}

#[test]
fn values_that_use_a_decrypted_variable_are_sealed() {
    let compose = "services: {a: {image: a, env_file: plain, environment: [A, 'URL=db:${A}'], \
                   pre_start: [{command: [x], environment: {HOOK: $A}}]}}";
    let encrypted = encrypt("dotenv", "A=hunter2\nUNQUOTED=x$hunter3\n");
    for name in [".env", "named"] {
        let (_root, mut options) = prepare(compose, &[(name, &encrypted), ("plain", "COPY=${URL}/x")]);
        options.env_files.extend((name != ".env").then(|| name.to_owned()));
        options.age_identity = None;
        options.environment.insert("SOPS_AGE_KEY".to_owned(), test_key());
        let project = crate::load(&options).unwrap();
        assert_eq!(
            Vec::from_iter(delivered(&project).into_values()),
            ["hunter2", "db:hunter2/x", "db:hunter2"]
        );
        let sources = project.sources().unwrap();
        let shown = format!(
            "{:?}",
            (&project, project.to_yaml(), project.resolved(), &sources.files, &sources.variables)
        );
        assert!(!shown.contains("hunter") && shown.contains("use single quotes"), "{shown}");
        assert_eq!(project.redactor().redact("got hunter2"), "got (hidden)");
    }
}

#[test]
fn other_fields_are_reported_without_the_value() {
    let encrypted = encrypt("dotenv", "A=hunter2:hunter3\n");
    let (_root, options) = prepare("services:\n  a: {image: a, command: run $A}", &[(".env", &encrypted)]);
    let project = crate::load(&options).unwrap();
    assert!(describe(&Ok(project.clone())).contains("services.a.command: a value from an encrypted file"));
    assert!(!format!("{project:?}").contains("hunter"));
    let (_root, options) = prepare("services:\n  a: {image: a, ports: [$A]}", &[(".env", &encrypted)]);
    let problems = crate::load(&options).unwrap_err();
    assert!(!format!("{problems:?}").contains("hunter"), "{problems}");
}

#[test]
fn a_build_gets_its_secret_without_a_file() {
    let compose = "services: {a: {build: {context: ., secrets: [s]}}}\nsecrets: {s: {file: values}}";
    let project = load(compose, &encrypt("binary", "hunter2\n")).unwrap();
    assert!(matches!(&project.builds[0].secrets["s"], BuildSecret::Value(value) if value == "hunter2\n"));
    assert!(project.data.is_empty());
    assert!(!format!("{:?}", project.builds).contains("hunter2"));
}

#[test]
fn an_application_may_decrypt_its_own_files() {
    let whole = encrypt("dotenv", "A=hunter2\n");
    let config = SECRET.replace("secrets", "configs");
    let inline = config.replace("file: values", &format!("content: {}", serde_json::json!(whole)));
    let secret = SECRET.replace("file: values", "file: values, x-quorate: {decrypt: false}");
    for (compose, warns) in [(config, true), (inline, true), (secret, false)] {
        let project = load(&compose, &whole).unwrap();
        assert_eq!(project.data[0].content.as_deref(), Some(whole.as_bytes()));
        assert_eq!(describe(&Ok(project)).contains("tasks get it as it is"), warns, "{compose}");
    }
}

#[test]
fn a_variable_that_the_caller_has_decrypted_stays_in_the_job() {
    let encrypted = encrypt("dotenv", "A=hunter2\n");
    let (_root, mut options) =
        prepare("services: {a: {image: a, environment: [A]}}", &[(".env", &encrypted)]);
    options.environment.insert("A".to_owned(), "hunter2".to_owned());
    let project = crate::load(&options).unwrap();
    assert!(project.data.is_empty());
    assert_eq!(delivered(&project)["A"], "hunter2");
}

#[test]
fn ciphertext_is_never_deployed_as_a_value() {
    let whole = encrypt("dotenv", "A=hunter2\nB=other\n");
    let (first_line, without_first_line) = whole.split_once('\n').unwrap();
    let pasted = format!("services:\n  a: {{image: a, environment: ['{first_line}']}}");
    let encrypted_compose = encrypt("yaml", ENV_FILE);
    let twice = encrypt("binary", &whole);
    for (compose, values, place, cause) in [
        (ENV_FILE, without_first_line, "compose.yaml:2", "(MAC)"),
        (SECRET, without_first_line, "compose.yaml:2", "(MAC)"),
        (ENV_FILE, first_line, "values:1", "metadata"),
        (SECRET, first_line, "values:1", "metadata"),
        (SECRET, twice.as_str(), "compose.yaml:2", "twice"),
        (SECRET, without_first_line, "compose.yaml:2", "decrypt: false"),
        (pasted.as_str(), "", "compose.yaml:2", "still encrypted"),
        (encrypted_compose.as_str(), "", "compose.yaml:5", "a Compose file cannot be encrypted"),
    ] {
        let problems = load(compose, values).unwrap_err();
        let shown = problems.to_string();
        assert!(shown.contains(place) && shown.contains(cause), "{cause}: {shown}");
        assert!(problems.0.iter().all(|problem| !problem.is_local));
    }
}

#[test]
fn only_deploying_needs_the_key_and_the_program() {
    let compose = "services: {a: {image: a, env_file: .env, environment: {B: '${A:?}'}}}";
    for (format, plain) in &FORMATS[..4] {
        let (root, mut options) = prepare(compose, &[(".env", &encrypt(format, plain))]);
        options.age_identity = Some(wrong_key());
        // With an identity, the user's own keys do not count.
        options.environment.insert("SOPS_AGE_KEY".to_owned(), test_key());
        assert!(describe(&crate::load(&options)).contains("not encrypted for the source's key"));
        assert_eq!(crate::stack_name(&options).unwrap().as_str(), "shop");
        options.environment.insert("PATH".to_owned(), root.path().display().to_string());
        assert!(crate::load(&options).unwrap_err().0.iter().any(|problem| problem.is_local));
        assert_eq!(crate::resolve(&options).unwrap()["services"]["a"]["image"], "a");
    }
}

#[test]
fn the_stack_is_not_guessed_without_the_key() {
    for (format, plain) in
        [("dotenv", "COMPOSE_PROJECT_NAME=live"), ("dotenv", "A=live"), ("binary", "A=live")]
    {
        let (_root, mut options) = prepare("name: ${A:-test}", &[(".env", &encrypt(format, plain))]);
        assert_eq!(crate::stack_name(&options).unwrap().as_str(), "live");
        options.age_identity = Some(wrong_key());
        assert!(crate::stack_name(&options).unwrap_err().to_string().contains("with -p"));
    }
}

#[test]
fn a_key_service_in_the_file_gets_no_request() {
    let vault = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = vault.local_addr().unwrap();
    let url = format!("http://{address}");
    let fields = BTreeMap::from([
        ("vault_address", url.as_str()),
        ("engine_path", "transit"),
        ("key_name", "test"),
        ("created_at", "2026-01-01T00:00:00Z"),
        ("enc", "test"),
    ]);
    let nested = serde_json::json!([fields]);
    let flat = |prefix: &str| {
        let lines =
            fields.iter().map(|(name, value)| format!("{prefix}hc_vault__list_0__map_{name}={value}"));
        lines.collect::<Vec<_>>().join("\n")
    };
    for (format, plain) in FORMATS {
        let text = encrypt(format, plain);
        let text = match format {
            "dotenv" => text + &flat("sops_"),
            "ini" => text + &flat(""),
            "yaml" => format!("{text}    hc_vault: {nested}\n"),
            _ => text.replace("\"age\":", &format!("\"hc_vault\": {nested}, \"age\":")),
        };
        let (_root, mut options) = prepare(ENV_FILE, &[("values", &text)]);
        assert_eq!(delivered(&crate::load(&options).unwrap())["A"], "hunter2");
        // SOPS turns to the other keys once age has failed.
        options.age_identity = Some(wrong_key());
        assert!(describe(&crate::load(&options)).contains("not encrypted for the source's key"));
        let own = TcpStream::connect(address).unwrap();
        assert_eq!(vault.accept().unwrap().1, own.local_addr().unwrap(), "{format}");
    }
}

#[test]
fn names_and_ordinary_settings_stay_readable_and_passwords_do_not() {
    let compose = "services:\n  postgres: {image: a, env_file: values}";
    let values = "DB_NAME=shop\nLOG_LEVEL=error\nDB_USER=alice\nDB_PASSWORD=postgres\nTOKEN=letmein\nOTHER=Zx81kqLmw\n";
    let project = load(compose, &encrypt("dotenv", values)).unwrap();
    let text = "error: shop-postgres alice letmein Zx81kqLmw";
    assert_eq!(project.message_redactor().redact(text), "error: shop-postgres alice (hidden) (hidden)");
    assert_eq!(project.redactor().redact(text), "error: shop-(hidden) (hidden) (hidden) (hidden)");
    assert!(!project.exposes_decrypted());
}
