//! `cluster status`

use quorate_wire::api::NoticeTopic;

use super::no_manager;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::render::cluster::{Health, View};

pub(super) const EXAMPLES: &str = "\
Examples:
  # Check health; exits with 9 if writes are blocked, or 12 if one more failure would lose quorum
  quorate cluster status";

const START_MANAGERS: &str = "start the unreachable managers, or fix the cause that they report";
const TASKS_WITHOUT_LEADER: &str = "only singleInstance tasks stop without a leader";

pub(super) async fn run(context: &Context) -> Result<(), Failure> {
    let responses = context.client.cluster_status_each().await;
    if responses.iter().all(|one| one.answer.is_err()) {
        super::check_credentials(context).await?;
    }
    let view = View::new(&responses);
    let layout = context.printer.layout(&ListArgs::default());
    let document = view.to_json();
    let managers = document["managers"].as_array().cloned().unwrap_or_default();
    let name = |manager: &serde_json::Value| manager["endpoint"].as_str().unwrap_or_default().to_owned();
    context.printer.list(&document, &managers, name, || view.to_text(&layout))?;
    let mut notices = responses.iter().flat_map(|one| &one.answer).flat_map(|status| &status.notices);
    let has_open_rollback =
        notices.any(|notice| notice.topic() == NoticeTopic::Rollback && notice.ago.is_none());
    match view.health() {
        Health::NoLeader if has_open_rollback => {
            Err(Failure::new(exit::UNAVAILABLE, "the cluster has no leader")
                .hint("a manager was rolled back: follow its notice")
                .hint(TASKS_WITHOUT_LEADER))
        }
        Health::Good => Ok(()),
        Health::Stalled => {
            Err(Failure::new(exit::UNAVAILABLE, "the cluster has a leader, but writes do not commit")
                .hint("check the managers' disks, and whether large packets pass between them"))
        }
        Health::Fragile => Err(fragile(&view, responses.iter().all(|one| one.answer.is_ok()))),
        Health::PartlyKnown if responses.iter().any(|one| one.answer.is_err()) => Err(Failure::new(
            exit::QUORUM_AT_RISK,
            "the cluster has a leader, but this client cannot reach every manager",
        )
        .hint("check the firewalls between this machine and the unreachable managers")),
        Health::PartlyKnown => Err(Failure::new(
            exit::QUORUM_AT_RISK,
            "the cluster has a leader, but the health of the other managers is unknown",
        )
        .detail("with a balanced connection, only the given addresses are asked")
        .hint("give the addresses of all managers with -m, or with quorate context set NAME -m")),
        Health::Diverged => Err(Failure::new(exit::ERROR, "manager states have diverged")
            .hint("quorate raft verify    find the manager that differs")),
        Health::NotFormed => Err(Failure::new(exit::UNAVAILABLE, "the cluster is not formed yet")
            .hint("start the remaining managers; each manager logs the peers it is waiting for")),
        Health::NoQuorum => {
            Err(Failure::new(exit::UNAVAILABLE, format!("no quorum: {}", view.quorum_words()))
                .hint(START_MANAGERS)
                .hint(TASKS_WITHOUT_LEADER))
        }
        Health::Silent => Err(no_manager()),
        Health::NoLeader if responses.iter().all(|one| one.answer.is_ok()) => {
            Err(Failure::new(exit::UNAVAILABLE, "the cluster has no leader")
                .hint("an election may be in progress: retry in a few seconds")
                .hint(TASKS_WITHOUT_LEADER))
        }
        Health::NoLeader => Err(Failure::new(exit::UNAVAILABLE, "the cluster has no leader")
            .hint(START_MANAGERS)
            .hint(TASKS_WITHOUT_LEADER)),
    }
}

fn fragile(view: &View<'_>, all_respond: bool) -> Failure {
    let remedy = if all_respond {
        "quorate cluster members    check that three or more voters have caught up"
    } else {
        START_MANAGERS
    };
    let failure =
        Failure::new(exit::QUORUM_AT_RISK, "one more manager failure will stop all writes").hint(remedy);
    match view.possible_swap() {
        Some((lost, spare)) => {
            failure.hint(format!("quorate cluster demote {lost}    give its vote to {spare} now"))
        }
        None => failure,
    }
}
