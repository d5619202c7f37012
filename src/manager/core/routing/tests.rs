//! Which requests are retried, and which errors callers get.

use futures::poll;
use quorate_base::tasks::TaskGroup;
use quorate_model::{RaftId, Term};
use quorate_raft::LeaderInfo;

use super::*;
use crate::{core::fixtures::alone, request::deadline::scope};

#[derive(Clone)]
struct IdempotentWrite;

impl LeaderRequest for IdempotentWrite {
    fn request_id(&self) -> &str {
        "01J"
    }
}

fn led_by(term: u64, name: Option<&str>) -> Leadership {
    let leader = name.map(|name| LeaderInfo { id: RaftId(1), name: name.to_owned(), addr: String::new() });
    Leadership { term: Term(term), leader, me: false }
}

#[test]
fn an_unknown_outcome_names_the_write() {
    let reported = |reason, id| {
        let status = with_request_id(ApiError::new(reason, "who knows").into(), id);
        ApiError::from_status(&status).metadata.get("request_id").cloned()
    };
    assert_eq!(reported(Reason::CommitTimeout, "01J").as_deref(), Some("01J"));
    assert_eq!(reported(Reason::CommitTimeout, ""), None, "the caller gave it none");
    assert_eq!(reported(Reason::ReadTimeout, "01J"), None);
}

#[tokio::test]
async fn a_try_of_unknown_outcome_is_not_forgotten_for_later_ones_that_did_nothing() {
    let group = TaskGroup::new("test", |_| {});
    let router = Router::new(alone(&group).await);
    let never = async |_, _| Err::<Response<()>, _>(Status::internal("it leads itself"));
    for (then, reported) in
        [(Reason::NoLeader, Reason::CommitTimeout), (Reason::EtagMismatch, Reason::EtagMismatch)]
    {
        let tries = std::sync::atomic::AtomicUsize::new(0);
        let local = |_| {
            let first = tries.fetch_add(1, std::sync::atomic::Ordering::Relaxed) == 0;
            let reason = if first { Reason::CommitTimeout } else { then };
            async move { Err::<(), _>(ApiError::new(reason, "x")) }
        };
        let body = IdempotentWrite;
        let refused = router.write(Request::new(body), local, never).await.unwrap_err();
        assert_eq!(ApiError::from_status(&refused).reason, reported);
        assert!(tries.into_inner() > 1);
    }
}

#[tokio::test]
async fn a_page_that_takes_longer_than_its_caller_waits_is_not_called_expired() {
    let group = TaskGroup::new("test", |_| {});
    let router = Router::new(alone(&group).await);
    // Accepts connections but never responds.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let peer = Peer { name: "m2".to_owned(), address: silent.local_addr().unwrap().to_string() };
    let now = router.core.clock.monotonic();
    let never = |_, _| std::future::pending::<Result<Response<()>, Status>>();
    let slow = scope(Some(now), router.forward_page(&peer, (), never)).await.unwrap_err();
    assert_eq!(ApiError::from_status(&slow).reason, Reason::ReadTimeout);
    let broken = async |_, _| Err::<Response<()>, _>(Status::unavailable("the connection broke"));
    let gone = scope(Some(now), router.forward_page(&peer, (), broken)).await.unwrap_err();
    assert_eq!(ApiError::from_status(&gone).reason, Reason::PageTokenExpired);
}

#[tokio::test]
async fn a_call_that_a_frozen_leader_keeps_ends_when_it_does_not_lead_any_more() {
    for next in [Some("m2"), None] {
        let (tell, leadership) = watch::channel(led_by(1, Some("m1")));
        let never = std::future::pending::<Result<(), Status>>();
        let mut call = std::pin::pin!(while_it_leads("m1", leadership, never));
        assert!(poll!(call.as_mut()).is_pending());
        tell.send_replace(led_by(2, Some("m1")));
        assert!(poll!(call.as_mut()).is_pending(), "it leads again");
        tell.send_replace(led_by(3, next));
        let std::task::Poll::Ready(Err(status)) = poll!(call) else { panic!("it waits for {next:?}") };
        assert_eq!(status.code(), tonic::Code::Unavailable);
    }
}
