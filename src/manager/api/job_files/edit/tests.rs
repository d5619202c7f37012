use quorate_compose::Project;
use quorate_jobfile::document::Problem;
use quorate_model::{ImagePull, image::PREFIX};

use super::*;

const SHOP: &str = "services:
  web:
    image: web:${TAG}
    volumes: [./site.d:/site:ro, ./app.conf:/app.conf:ro, ./data:/data, cache:/cache]
    environment: {URL: 'db://${PASSWORD}@db', MODE: live}
    env_file: ../web.env
    secrets: [key, token]
  api:
    build: .
    environment: {LEVEL: '${LEVEL}'}
    configs: [site]
volumes: {cache: {}}
secrets: {key: {file: key.txt}, token: {environment: TOKEN}}
configs: {site: {file: app.conf}}
";
const WITHHELD: &str = "ENC[AES256_GCM,data:hidden,iv:,tag:]";

/// The stack as `compose up` leaves it in the directory `my_shop`.
fn deployed_by_up() -> Edited {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join("my_shop");
    std::fs::create_dir_all(directory.join("site.d")).unwrap();
    for (name, text) in [
        ("compose.yaml", SHOP),
        (".env", "TAG=1\nLEVEL='a \"$b\" \\c'\nPASSWORD=hunter2\nTOKEN=t\nHOST=shop.test"),
        ("../web.env", "HOME_PAGE=https://${HOST}"),
        ("app.conf", "listen 80"),
        ("key.txt", "k"),
    ] {
        std::fs::write(directory.join(name), text).unwrap();
    }
    let project =
        quorate_compose::load(&Options { working_directory: directory, ..Options::default() }).unwrap();
    let stored = quorate_stack::with_sources(pb::StackSpec::default(), &project).sources.unwrap();
    let mut deployed: Vec<JobSpec> = project.services.into_iter().map(|service| service.spec).collect();
    for container in deployed.iter_mut().flat_map(|spec| spec.containers.values_mut()) {
        for files in container.options.mount_options.iter_mut().filter_map(|mount| mount.files.as_mut()) {
            files.version = format!("{PREFIX}default/files:{}", files.source.len());
        }
        if container.image.as_deref() == Some("my_shop-api") {
            container.image = Some(format!("{PREFIX}default/api:1"));
            container.pull = ImagePull::Never;
        }
    }
    Edited { name: project.name, stored, deployed, volumes: Vec::new(), capabilities: Vec::new() }
}

/// Converts the stored sources with one text replaced, in the Compose file and the variables.
fn edit(stack: &Edited, old: &str, new: &str) -> Result<Project, Vec<Problem>> {
    let (main, others) = stack.stored.files.split_first().unwrap();
    let variables =
        stack.stored.variables.iter().map(|(name, value)| format!("{name}='{value}'").replace(old, new));
    let request = pb::PlanComposeFileRequest {
        content: main.content.replace(old, new),
        files: others.to_vec(),
        variables: variables.collect(),
        project_name: stack.name.to_string(),
        ..Default::default()
    };
    match stack.convert(Text::accept(&request).unwrap()) {
        Ok(converted) => Ok(converted.project),
        Err(Failure::File(problems)) => Err(problems),
        Err(Failure::Call(status)) => panic!("{status}"),
    }
}

/// The jobs of a project, as they would be if `change` were all that an edit of `job` did.
#[track_caller]
fn expect(stack: &Edited, project: &Project, job: &str, change: impl Fn(&mut quorate_model::ContainerSpec)) {
    let mut expected = stack.deployed.clone();
    let changed = expected.iter_mut().filter(|spec| spec.name.as_str() == job);
    changed.flat_map(|spec| spec.containers.values_mut()).for_each(|container| change(container));
    assert_eq!(Vec::from_iter(project.services.iter().map(|service| service.spec.clone())), expected);
}

#[test]
fn an_edit_changes_only_what_it_says() {
    let stack = deployed_by_up();
    let commented = edit(&stack, "services:", "# The shop\nservices:").unwrap();
    expect(&stack, &commented, "", |_| {});
    let tagged = edit(&stack, "TAG='1'", "TAG=2").unwrap();
    expect(&stack, &tagged, "my-shop-web", |web| web.image = Some("web:2".to_owned()));
    let louder = edit(&stack, "'${LEVEL}'", "debug").unwrap();
    expect(&stack, &louder, "my-shop-api", |api| {
        drop(api.env.insert("LEVEL".to_owned(), "debug".to_owned()))
    });
    for project in [commented, tagged, louder] {
        let spec = quorate_stack::stack_spec(&project);
        assert_eq!((spec.secrets.len(), spec.configs.len()), (0, 0));
    }
}

#[test]
fn what_cannot_be_kept_is_an_error_at_its_line() {
    let mut stack = deployed_by_up();
    stack.stored.variables.insert("PASSWORD".to_owned(), WITHHELD.to_owned());
    for (old, new, line, expected) in [
        ("./site.d:", "./other:", 4, "./other is not deployed"),
        ("build: .", "build: ./api", 9, "cannot be built here"),
        ("key.txt", "new.txt", 13, "add its file or variable"),
        ("@db", "@db2", 5, "add its file or variable"),
        ("web:${TAG}", "web:${PASSWORD}", 3, "the value of PASSWORD came from an encrypted file"),
        ("TAG='1'", "", 3, "variable TAG has a value in the deployed stack"),
        ("../web.env", "new.env", 6, "add new.env to the files"),
    ] {
        let problems = edit(&stack, old, new).unwrap_err();
        let is_it = |problem: &Problem| problem.line == line && problem.message.contains(expected);
        assert!(problems.iter().any(is_it), "{new}: {problems:?}");
    }
}

#[test]
fn a_new_value_of_a_decrypted_variable_stays_confidential() {
    let mut stack = deployed_by_up();
    stack.stored.variables.insert("PASSWORD".to_owned(), WITHHELD.to_owned());
    let project = edit(&stack, WITHHELD, "hunter3").unwrap();
    let mut spec = quorate_stack::with_sources(quorate_stack::stack_spec(&project), &project);
    assert_eq!(Vec::from_iter(spec.secrets.drain(..).map(|secret| secret.value)), ["db://hunter3@db"]);
    assert_eq!(spec.sources.unwrap().variables["PASSWORD"], WITHHELD);
    assert!(!format!("{:?}", spec.jobs).contains("hunter3"));
}

#[test]
fn a_variable_that_an_earlier_release_did_not_store_is_not_emptied() {
    let mut stack = deployed_by_up();
    stack.stored.compose_files.clear();
    stack.stored.variables.retain(|name, _| ["TAG", "LEVEL"].contains(&name.as_str()));
    let tagged = edit(&stack, "TAG='1'", "TAG=2").unwrap();
    expect(&stack, &tagged, "my-shop-web", |web| web.image = Some("web:2".to_owned()));
    let problems = edit(&stack, "@db", "@db2").unwrap_err();
    assert!(problems[0].message.contains("URL cannot be changed"), "{problems:?}");
}
