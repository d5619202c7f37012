//! Variables: their syntax, their sources and where they apply.

use super::*;

#[test]
fn each_form_expands_as_in_a_shell() {
    for (text, expanded) in [
        ("${A}${E}$A $ $$ $${A} $$${A}", "a$A $ $ ${A} $a"),
        ("${A:-d} ${E:-d} ${U:-d}", "a d d"),
        ("${A-d} ${E-d} ${U-1.2}", "a  1.2"),
        ("${A:+x} ${E:+x} ${E+x} ${U+x}", "x  x "),
        ("${A:?m}${E?m}", "a"),
        ("${U:-${V:-${A}}} ${A:-${U}} ${U:-{b}}", "a a {b}"),
    ] {
        assert_eq!(app(&format!("env: {{X: '{text}'}}"), &["A=a", "E="]).env["X"], expanded, "{text}");
    }
    assert!(with_vars("user: ${E:?m}", &["E="]).unwrap_err().to_string().contains("E is required: m"));
}

#[test]
fn a_released_file_keeps_its_dollar_signs() {
    let text = "/${HOME} $$ $$$ ${A:-b} ${task.slot} ${ $";
    let spec = spec(&format!(
        "command: [&t '{text}']\nargs: [*t]\nenv: {{A: *t}}\nlabels: {{a: *t}}\nworkdir: *t\nx-a: *t\n\
         volumes: {{v: {{type: bind, source: *t}}}}\nmounts: [{{volume: v, target: *t}}]\n\
         placement: {{constraints: ['node.name == {text}']}}"
    ));
    let app = &spec.containers["app"];
    assert_eq!([&app.command[0], &app.args[0], &app.env["A"], app.workdir.as_ref().unwrap()], [text; 4]);
    assert_eq!([&spec.labels["a"], &app.mounts[0].target, &spec.placement.constraints[0].value], [text; 3]);
    assert_eq!(spec.volumes["v"], Volume::Bind { source: text.into() });
    assert_eq!(spec.set_fields(), []);
}

#[test]
fn typed_and_new_fields_are_always_interpolated() {
    assert_eq!(
        spec(
            "replicas: ${N:-2}\nshmSize: ${S:-1}g\ntty: ${T:-true}\nports: ['${P:-81}:80']\nrestart: ${R:-no}"
        ),
        spec("replicas: 2\nshmSize: 1g\ntty: true\nports: ['81:80']\nrestart: no")
    );
}

#[test]
fn commands_are_left_to_the_shell_without_a_variables_key() {
    let body = "args: ['${A} $$ $${A} ${HOME:-${A}}']";
    assert_eq!(app(body, &["A=a"]).args, ["a $$ $${A} ${HOME:-a}"]);
    assert_eq!(app(&format!("variables: {{}}\n{body}"), &["A=a"]).args, ["a $ ${A} a"]);
}

#[test]
fn values_never_change_the_structure() {
    let value = "a 'b\nimage: [${task.id}, ${V}, $$]";
    let app = app("args: echo ${V}\nenv: ['X=${V}', V]", &[&format!("V={value}")]);
    assert_eq!(app.args, ["echo", value]);
    assert_eq!([&app.env["X"], &app.env["V"]], [value; 2]);
    assert!(!app.options.expand_variables);
}

#[test]
fn a_runtime_variable_escapes_every_template_field_of_the_container() {
    let body = "hostname: web-${task.slot}\nargs: ['$$ ${node.name}']\nenv: {A: '${V}'}\n\
                containerLabels: {a: $x}\nworkdir: /$x";
    let app = app(body, &["V=${task.id}"]);
    assert!(app.options.expand_variables);
    assert_eq!(
        [&app.options.hostname, &app.args[0], &app.env["A"], &app.options.container_labels["a"]],
        ["web-${task.slot}", "$$$$ $${node.name}", "$${task.id}", "$$x"]
    );
    assert_eq!(app.workdir.unwrap(), "/$x");
}

#[test]
fn the_environment_is_read_only_on_request() {
    let body = "env: {A: '${PATH:-unset}'}\nargs: ['${PATH}']";
    assert_eq!(app(body, &["X=1"]).env["A"], "unset");
    let load = |body: &str| {
        with_variables(body, Variables::from_flags(&[], &[], true).unwrap()).unwrap().jobs[0].spec.containers
            ["app"]
            .clone()
    };
    let path = std::env::var("PATH").unwrap();
    assert_eq!([&load(body).env["A"], &load(body).args[0]], [path.as_str(), "${PATH}"]);
    assert_eq!(load(&format!("variables: {{PATH: x}}\n{body}")).args, [path]);
}

#[test]
fn flags_override_files_which_override_the_environment_and_defaults() {
    let directory = tempfile::tempdir().unwrap();
    let files = [(".env", "A=env\nB=env\nPATH=env"), ("b.toml", "B = 1.10")].map(|(name, text)| {
        std::fs::write(directory.path().join(name), text).unwrap();
        directory.path().join(name).to_string_lossy().into_owned()
    });
    let variables = Variables::from_flags(&["A=flag".into()], &files, true).unwrap();
    let body = "variables: {A: d, B: d, only_here: d}\nargs: ${A} ${B} ${PATH} ${only_here}";
    let loaded = with_variables(body, variables).unwrap();
    assert_eq!(loaded.jobs[0].spec.containers["app"].args, ["flag", "1.10", "env", "d"]);
    assert_eq!(with_vars("", &["A"]).unwrap_err().to_string(), "--var: expected NAME=VALUE, found \"A\"");
}

#[test]
fn ciphertext_is_refused_only_where_it_is_used() {
    let vars = ["A=a", "B=ENC[AES256_GCM,data:YQ==,iv:Yg==,tag:Yw==,type:str]"];
    assert_eq!(app("env: {X: '${A}'}", &vars).env["X"], "a");
    assert!(with_vars("user: ${B}", &vars).unwrap_err().to_string().contains("B is still encrypted"));
}

#[test]
fn defaults_belong_to_one_job() {
    let second = "apiVersion: quorate/v1\nname: b\nimage: ${A:-b}\nargs: [$$]";
    let found = jobs("a.yaml", &format!("{HEAD}variables: {{A: a}}\nimage: ${{A}}\n---\n{second}"));
    let [first, second] = [0, 1].map(|index| &found[index].containers["app"]);
    assert_eq!(
        [first.image.as_ref().unwrap(), second.image.as_ref().unwrap(), &second.args[0]],
        ["a", "b", "$$"]
    );
}

#[test]
fn likely_mistakes_are_warnings() {
    let table: [(&str, &[&str], &str); 5] = [
        ("env: {A: '${B:-c}'}", &[], "env.A: ${B:-c} is kept literally"),
        ("args: ['${HOME} ${task.slot}']", &[], "args[0]: ${task.slot} is kept literally"),
        ("user: ${UID:-1}", &["UDI=2"], "UDI is not used by any job (did you mean UID?)"),
        ("variables: {A: '${B}'}", &[], "variables.A: a default is literal"),
        ("ports: [80]", &[], "ports[0]: not published"),
    ];
    for (body, vars, start) in table {
        let warnings = with_vars(body, vars).unwrap().warnings;
        assert!(matches!(&warnings[..], [one] if one.message.starts_with(start)), "{warnings:?}");
    }
    assert_eq!(with_vars("args: ['${HOME} ${log.dir} ${A}']", &["A=1"]).unwrap().warnings, []);
}

#[test]
fn expansion_is_bounded() {
    let large = format!("variables: {{A: {}}}\nuser: {}", "x".repeat(100_000), "${A}".repeat(10_000));
    assert!(with_vars(&large, &[]).unwrap_err().to_string().contains("more than 4 MiB"));
    let deep = format!("user: {}{}", "${A:-".repeat(10_000), "}".repeat(10_000));
    assert!(with_vars(&deep, &[]).unwrap_err().to_string().contains("more than 16 deep"));
}
