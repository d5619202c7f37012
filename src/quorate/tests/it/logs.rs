//! `logs` and `compose logs` on real processes.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use crate::dev::{DEV, Dev, eventually};
use crate::support::home::Home;

/// Four tasks take turns to print the count and raise it, up to the number in `last`. The two of a service have the turn
/// in the argument and the next one.
const TAKE_TURNS: &str = r#"
if mkdir "turn-$1" 2>/dev/null; then turn=$1; else turn=$(($1 + 1)); fi
while [ -e last ]; do
    count=$(cat count)
    if [ $((count % 4)) = "$turn" ] && [ "$count" -lt "$(cat last)" ]; then
        echo "$count"; sleep 0.3
        echo $((count + 1)) > next; mv next count
    fi
    sleep 0.05
done
"#;

/// Runs a service of the stack `shop`.
fn run_service(home: &Home, dev: &Dev<'_>, namespace: &str, service: &str, replicas: u32, command: &str) {
    let job = serde_json::json!({
        "apiVersion": "quorate/v1", "namespace": namespace, "name": format!("shop-{service}"), "stack": "shop",
        "labels": {"quorate.service": service}, "runtime": "process", "replicas": replicas,
        "command": ["sh", "-c", command], "workdir": home.path(""), "update": {"minHealthy": "0s"},
    });
    home.write("job.json", &job.to_string());
    home.ok(&dev.line("run job.json"));
}

#[test]
fn history_is_merged_by_time_across_tasks_and_services_also_when_following() {
    let home = Home::new();
    home.write("turns.sh", TAKE_TURNS);
    home.write("count", "0");
    home.write("last", "8");
    let dev = Dev::start(&home, home.command(DEV));
    run_service(&home, &dev, "default", "web", 2, "exec sh turns.sh 0");
    run_service(&home, &dev, "default", "db", 2, "exec sh turns.sh 2");
    eventually("all have had two turns", || home.read("count") == "8\n");
    let follow = |args: &str| {
        let mut child = home.command(&dev.line(args)).stdout(Stdio::piped()).spawn().unwrap();
        (BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap), child)
    };
    let printed = |args: &str| home.ok(&dev.line(args)).replace('\n', " ");

    assert_eq!(printed("compose -p shop logs --no-log-prefix"), "0 1 2 3 4 5 6 7 ");
    assert_eq!(printed("compose -p shop logs -n 1 --no-log-prefix"), "4 5 6 7 ");
    let second = printed("compose -p shop logs --index 2 db");
    assert!(["db[1] | 2 db[1] | 6 ", "db[1] | 3 db[1] | 7 "].contains(&second.as_str()), "{second}");
    let stamped = home.ok(&dev.line("compose -p shop logs -t --no-log-prefix"));
    let times: Vec<&str> = stamped.lines().map(|line| line.split(' ').next().unwrap()).collect();
    let window = format!("compose -p shop logs -f --no-log-prefix --since {} --until {}", times[2], times[5]);
    assert_eq!(printed(&window), "2 3 4 ");

    let (mut of_job, job_reader) = follow("logs -f shop-web --no-prefix");
    let (mut of_stack, stack_reader) = follow("compose -p shop logs -f --no-log-prefix");
    assert_eq!(of_job.by_ref().take(4).collect::<String>(), "0145");
    assert_eq!(of_stack.by_ref().take(8).collect::<String>(), "01234567");
    home.write("new-last", "9");
    std::fs::rename(home.path("new-last"), home.path("last")).unwrap();
    assert_eq!([of_job.next().unwrap(), of_stack.next().unwrap()], ["8", "8"], "no line is repeated");
    for mut reader in [job_reader, stack_reader] {
        reader.kill().unwrap();
        reader.wait().unwrap();
    }
    home.fails(6, &dev.line("logs web"), "quorate compose -p shop logs web");
    dev.stop("TERM");
}

#[test]
fn long_logs_of_many_services_are_merged_whole() {
    const SERVICES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
    let home = Home::new();
    home.write("alive", "");
    let dev = Dev::start(&home, home.command(DEV));
    // Each is longer than the window of the connection, and than what is read ahead.
    let command = "printf '%08000d\\n' $(seq 250); while [ -e alive ]; do sleep 0.2; done";
    for service in SERVICES {
        run_service(&home, &dev, "default", service, 1, command);
        let last = dev.line(&format!("logs --tail 1 shop-{service}"));
        eventually("it has printed", || home.ok(&last).ends_with("250\n"));
    }
    let printed = home.ok(&dev.line("compose -p shop logs"));
    for service in SERVICES {
        let prefix = format!("{service}[0] | ");
        let texts = printed.lines().filter_map(|line| line.strip_prefix(&prefix));
        let numbers: Vec<u32> = texts.map(|text| text.parse().unwrap()).collect();
        assert_eq!(numbers, (1..=250).collect::<Vec<u32>>(), "{service}");
    }
    dev.stop("TERM");
}

#[test]
fn short_n_is_the_tail_unless_it_names_a_namespace() {
    let home = Home::new();
    home.write("alive", "");
    let dev = Dev::start(&home, home.command(DEV));
    let printed = |args: &str| home.ok(&dev.line(&format!("{args} --no-prefix shop-web"))).replace('\n', " ");
    for namespace in ["default", "test", "2"] {
        let command = format!("echo a; echo b; echo {namespace}; while [ -e alive ]; do sleep 0.2; done");
        run_service(&home, &dev, namespace, "web", 1, &command);
        eventually("it has printed", || printed(&format!("logs --namespace {namespace}")).len() > 4);
    }
    for (args, expected) in [
        ("logs -n 1", "default "),
        ("logs -n1", "default "),
        ("task logs -n all", "a b default "),
        ("logs -n test", "a b test "),
        ("-n test logs", "a b test "),
        ("-n other logs -n test", "a b test "),
        ("-n test logs -n 1", "test "),
        ("logs -n test -n 2", "b test "),
        ("logs --namespace test -n 2", "b test "),
        ("logs -n 2", "a b 2 "),
        ("logs -n 2 --tail 1", "2 "),
        ("-n 2 logs -n 1", "2 "),
    ] {
        assert_eq!(printed(args), expected, "{args}");
    }
    for (args, expected) in [
        ("-n 1", "test\n"),
        ("-n default", "a\nb\ndefault\n"),
        ("-n 2", "a\nb\n2\n"),
        ("-n 2 --tail 1", "2\n"),
    ] {
        let line = dev.line(&format!("logs {args} --no-prefix shop-web"));
        assert_eq!(home.ok(&format!("env QUORATE_NAMESPACE=test {line}")), expected, "{args}");
    }
    assert_eq!(home.ok(&dev.line("compose -p shop logs -n test --tail 1")), "web[0] | test\n");
    home.fails(2, &dev.line("logs -n 1 -n 3 shop-web"), "use --namespace and --tail");
    dev.stop("TERM");
}
