//! Periodic and parameterized jobs through the CLI.

use crate::support::cluster::Cluster;

#[test]
fn runs_start_on_request_with_their_parameters_even_while_the_schedule_is_paused() {
    let cluster = Cluster::start(0);
    let greet = "name: greet, type: batch, runtime: process, parameters: {who: {required: true}}, \
                 command: [echo, 'hello ${param.who}']";
    let report = "name: report, type: batch, runtime: process, periodic: {cron: ['0 0 29 2 *']}, command: [echo, done]";
    cluster.run(0, &[greet, report], &[]);

    cluster.expect(5, "job dispatch greet", &["who"]);
    cluster.expect(0, "job runs greet", &["no runs"]);
    cluster.ok("job dispatch greet -p who=ann");
    cluster.expect(0, "job runs greet", &["complete", "who=ann", "1 run started"]);
    cluster.expect(0, "task logs greet", &["hello ann"]);

    cluster.expect(7, "job pause greet", &["greet"]);
    cluster.ok("job pause report");
    cluster.ok("job trigger report");
    cluster.expect(0, "job runs report", &["complete", "manual", "1 run started, paused"]);
    cluster.expect(0, "job resume report", &["resumed", "-02-29T00:00:00Z"]);
    assert!(!cluster.ok("job runs report").contains("paused"));
    cluster.expect(6, "job trigger absent", &["absent"]);
}
