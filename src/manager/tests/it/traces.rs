//! Trace context propagation.

use quorate_model::TraceContext;
use tonic::Request;

use crate::{
    agents::{Agent, hello},
    cluster::Cluster,
    writes::{apply, service},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trace_goes_through_a_follower_into_the_job_and_the_assignment() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let context = TraceContext { trace_id: [7; 16], span_id: [8; 8], flags: 1 };
    let mut request = Request::new(apply(service("web", 1)));
    request.metadata_mut().insert("traceparent", context.to_string().parse().unwrap());
    cluster.jobs(follower).apply_job(request).await.unwrap();
    let kept = |cluster: &Cluster| {
        let view = cluster.manager(leader).node().view();
        view.jobs().find(|job| job.name.as_str() == "web").unwrap().trace
    };
    assert_eq!(kept(&cluster), Some(context), "nothing records spans here: the place is the caller's");

    let mut agent = Agent::dial(&cluster, leader, hello("n1", "a")).await;
    let (_, set) = agent.opened().await;
    let (_, tasks) = agent.assigned(set.results_in, 1 - set.assignments.len()).await;
    let task = set.assignments.iter().chain(&tasks).next().unwrap();
    assert_eq!(task.traceparent, context.to_string());

    // One edit without a trace, and one with an invalid header.
    for (replicas, header) in [(2, None), (3, Some("00-nonsense"))] {
        let mut request = Request::new(apply(service("web", replicas)));
        if let Some(header) = header {
            request.metadata_mut().insert("traceparent", header.parse().unwrap());
        }
        cluster.jobs(leader).apply_job(request).await.unwrap();
        assert_eq!(kept(&cluster), None);
    }
}
