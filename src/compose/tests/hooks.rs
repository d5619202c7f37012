//! What the lifecycle hooks become.

use quorate_model::group::start_order;

use crate::{Options, Project, load_isolated};

fn convert(services: &str) -> Project {
    let options = Options { project_name: Some("shop".to_owned()), ..Options::default() };
    load_isolated("compose.yaml", &format!("{{services: {{{services}}}, volumes: {{data: {{}}}}}}"), &options)
        .unwrap()
}

#[test]
fn pre_start_containers_inherit_from_their_service_and_run_before_it_in_order() {
    let project = convert(
        "web: {image: a, command: serve, user: nobody, environment: {A: a, B: b}, volumes: ['data:/data'], tmpfs: /tmp, \
           hostname: web, pre_start: [{command: migrate, environment: {B: c}}, {image: tool, user: root}]}, \
         guest: {image: b, network_mode: 'service:web', pre_start: [{command: one}, {command: two}]}",
    );
    let containers = &project.services[0].spec.containers;
    let order: Vec<&str> = start_order(containers).iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(
        order,
        ["guest-pre-start-1", "web-pre-start-1", "guest-pre-start-2", "web-pre-start-2", "guest", "app"]
    );
    let first = &containers["web-pre-start-1"];
    assert_eq!((first.image.as_deref(), first.user.as_deref()), (Some("a"), Some("nobody")));
    assert_eq!(first.args, ["migrate"]);
    assert_eq!(first.env.values().collect::<Vec<_>>(), ["a", "c"]);
    assert_eq!(first.mounts.iter().map(|mount| &mount.target).collect::<Vec<_>>(), ["/data"]);
    let second = &containers["web-pre-start-2"];
    assert_eq!((second.image.as_deref(), second.user.as_deref()), (Some("tool"), Some("root")));
    assert!(second.args.is_empty());
}

#[test]
fn what_a_pre_start_hook_cannot_do_is_reported() {
    let reports = |hook: &str| {
        let project = convert(&format!("web: {{image: a, scale: 2, pre_start: [{hook}]}}"));
        project.diagnostics.iter().map(|one| one.problem.to_string()).collect::<String>()
    };
    assert!(reports("{command: a}").contains("before every replica"));
    let other = reports("{command: a, per_replica: true, cap_add: [CHOWN]}");
    assert!(other.contains("runs without it") && !other.contains("before every replica"), "{other}");
}

#[test]
fn hook_commands_keep_their_order_and_settings() {
    let hooked = convert(
        "web: {image: a, pre_start: [{command: a}], post_start: [{command: [echo, $$A], environment: {A: $$B}}], \
           pre_stop: [{command: one, user: root}, {command: two}]}",
    );
    let main = hooked.services[0].spec.main_container().unwrap();
    assert_eq!(main.options.post_start[0].exec, ["echo", "$A"]);
    assert_eq!(main.options.post_start[0].env["A"], "$B");
    assert_eq!(main.stop_hooks().map(|hook| hook.user.as_str()).collect::<Vec<_>>(), ["root", ""]);
}

#[test]
fn a_pre_start_container_has_the_projects_files() {
    let directory = tempfile::tempdir().unwrap();
    super::write(&directory.path().join("init.sh"), "true");
    let text = "{name: shop, services: {web: {image: a, volumes: ['./init.sh:/init.sh:ro'], pre_start: [{command: /init.sh}]}}}";
    let project = crate::load_text("compose.yaml", text, &super::options(directory.path())).unwrap();
    let hook = &project.services[0].spec.containers["web-pre-start-1"];
    assert_eq!(hook.options.mount_options[0].files.as_ref().unwrap().source, "./init.sh");
}
