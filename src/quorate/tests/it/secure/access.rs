//! Tokens, policies, exec and the audit log, from the command line.

use std::process::Stdio;

use super::harness::{Machine, until};

#[test]
fn a_user_logs_in_is_audited_and_loses_a_running_exec_on_revocation() {
    let machine = Machine::new();
    machine.start("m1", &machine.init_line("m1"));
    machine.run_job(1);
    let policy = |resources: &str| {
        machine
            .write("p.yaml", &format!("name: shell\nrules:\n  - verbs: '*'\n    resources: [{resources}]\n"));
        "quorate --context admin auth policy apply p.yaml"
    };
    machine.fails(5, policy("pod"), "p.yaml:4:");
    machine.ok(policy("task"));
    machine.write("token", &machine.ok("quorate auth token create dev --policy reader,shell -n default"));
    assert_eq!(
        machine.ok("quorate auth login < token"),
        "logged in as dev (context dev, namespace default)\n"
    );
    assert_eq!(machine.ok("quorate job ls -q").lines().count(), 1);
    assert_eq!(machine.ok("quorate auth can exec task"), "yes\n");
    assert!(!machine.succeeds("quorate auth can exec task -A"));
    machine.ok("quorate cluster status");
    machine.fails(8, "quorate exec 'web[0]' -- true", "use host-process");
    machine.ok(policy("task, host-process"));
    assert_eq!(machine.ok("quorate exec 'web[0]' -- echo marker"), "marker\n");

    let mut exec = machine.command("quorate exec 'web[0]' -- sh -c 'echo $$; exec sleep 60' > exec.pid");
    machine.write("exec.pid", "");
    let mut exec = exec.stderr(Stdio::null()).spawn().unwrap();
    until("the command runs", || machine.read("exec.pid").ends_with('\n'));
    machine.ok("quorate --context admin auth token revoke dev");
    assert!(!exec.wait().unwrap().success());
    let process = std::path::Path::new("/proc").join(machine.read("exec.pid").trim());
    until("the command has ended", || !process.exists());
    for command in ["ps", "cluster status", "events"] {
        machine.fails(8, &format!("quorate {command}"), "revoked");
    }

    machine.fails(9, "quorate ps --security plaintext-loopback --timeout 5s", "--tls-ca");
    machine.ok("quorate auth logout --context admin");
    machine.fails(8, "quorate --context admin audit", "requires an access token");
    machine.ok("quorate auth recover --data-dir m1");
    let results =
        || machine.ok("quorate audit --user dev --action exec --target default/web -o template='{{result}}'");
    until("every event is recorded", || results().lines().count() == 5);
    assert_eq!(results().replace("AUDIT_RESULT_", ""), "DENIED\nSTARTED\nOK\nSTARTED\nUNKNOWN\n");
    assert!(!machine.ok("quorate audit -o jsonl").contains("marker"));

    for (path, status) in
        [("/metrics", " 200 "), ("/config", " 403 "), ("/logs", " 403 "), ("/log-level", " 403 ")]
    {
        assert!(machine.get("m1", "agent-admin", path).lines().next().unwrap().contains(status), "{path}");
    }

    machine.write("plain.yaml", "apiVersion: quorate/v1\nname: web\nruntime: fake\n");
    machine.ok("quorate run -d plain.yaml");
    machine.write("token", &machine.ok("quorate auth token create ops --policy operator"));
    machine.fails(8, "quorate --auth-token-file token deployment rollback web", "use host-process");
    machine.ok("quorate stop web --purge --yes");
}
