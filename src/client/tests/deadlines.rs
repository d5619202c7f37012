//! Calls to a peer that accepts connections and never responds. These tests run in virtual time.

use std::{net::TcpListener, time::Duration};

use quorate_base::Clock;
use quorate_wire::{
    api::{ApplyJobRequest, JobSpec},
    common::ContainerSpec,
};

use super::client;
use crate::{Client, ClientError, Options};

/// Expires shortly after the first attempt, which takes 2 s.
const DEADLINE: Duration = Duration::from_millis(2500);

fn silent_peer() -> (TcpListener, Client) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, client(&[&address], Options { deadline: DEADLINE, ..Options::default() }))
}

async fn fails_at_deadline<T>(call: impl Future<Output = Result<T, ClientError>>) -> ClientError {
    let clock = Clock::system();
    let start = clock.monotonic();
    let error = call.await.err().expect("the call must fail");
    let elapsed = clock.monotonic().since(start);
    // Tokio rounds timers up to whole milliseconds.
    assert!(elapsed.abs_diff(DEADLINE) <= Duration::from_millis(5), "{elapsed:?}: {error:?}");
    error
}

#[tokio::test(start_paused = true)]
async fn write_ends_at_deadline_with_or_without_image_resolution() {
    for image in ["", "web:1"] {
        let (_listener, client) = silent_peer();
        let container = ContainerSpec { image: image.to_owned(), ..Default::default() };
        let spec = Some(JobSpec { containers: [("app".to_owned(), container)].into(), ..Default::default() });
        let error =
            fails_at_deadline(Box::pin(client.apply_job(ApplyJobRequest { spec, ..Default::default() })))
                .await;
        assert!(matches!(error, ClientError::Deadline { outcome_unknown: true, .. }), "{error:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn opening_a_stream_ends_at_deadline() {
    let (_listener, client) = silent_peer();
    fails_at_deadline(client.read_logs(Default::default()).next()).await;
    fails_at_deadline(client.save_snapshot(Default::default())).await;
}

#[tokio::test(start_paused = true)]
async fn a_command_is_never_sent_to_a_silent_manager() {
    let (_listener, client) = silent_peer();
    let opened = tokio::time::timeout(DEADLINE, Box::pin(client.exec(Default::default()))).await.unwrap();
    assert!(matches!(opened, Err(ClientError::Unreachable { .. })), "{:?}", opened.err());
}

#[tokio::test(start_paused = true)]
async fn watch_gets_a_full_deadline_each_time_it_is_retried() {
    let (_listener, client) = silent_peer();
    let mut watch = client.watch(Default::default());
    for _ in 0..2 {
        tokio::time::advance(DEADLINE * 2).await;
        let error = fails_at_deadline(watch.next()).await;
        assert!(matches!(error, ClientError::Deadline { .. }), "{error:?}");
        assert_eq!(error.tries()[0].failure, "request timed out");
    }
}
