//! Logs as server-sent events, for browsers and curl: `GET /api/logs/jobs/shop/web?follow=true`,
//! `GET /api/logs/tasks/t42`.
//!
//! An event's ID holds the position in each task's log, so a browser that reconnects with `Last-Event-ID` resumes
//! automatically on any manager.

use std::collections::BTreeMap;

use axum::{
    extract::{Path, Query, Request, State},
    http::{HeaderMap, StatusCode, Uri},
    response::Response,
};
use bytes::Bytes;
use prost::Message as _;
use quorate_model::TaskId;
use quorate_wire::api::{LogPosition, LogStream, ReadLogsRequest, ReadLogsResponse};
use serde::Deserialize;

use super::{
    Services,
    error::HttpError,
    sse::{self, LAST_EVENT},
};

/// The route.
pub(super) const PATH: &str = "/api/logs/{*whose}";
/// Maximum number of tasks in an event ID. It must fit in a header, which proxies limit to 8 KiB.
const MAX_POSITIONS: usize = 200;

/// `ReadLogsRequest` as a query.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Params {
    follow: bool,
    since: Option<String>,
    tail: Option<u32>,
    previous: bool,
    stream: String,
    include_ended: bool,
    container: String,
}

/// The client's position in each task's log.
#[derive(Default)]
struct Positions(BTreeMap<TaskId, Position>);

#[derive(Default)]
struct Position {
    cursor: String,
    ended: bool,
}

impl Positions {
    fn reach(&mut self, task: &str, cursor: &str) {
        // Task IDs from the manager always parse.
        let Ok(task) = task.parse() else { return };
        cursor.clone_into(&mut self.0.entry(task).or_default().cursor);
    }

    /// The message as an event.
    fn event(&mut self, seen: &ReadLogsResponse, json: &str) -> String {
        if *seen == ReadLogsResponse::default() {
            // Keepalives are sent as SSE comments.
            return ":\n\n".to_owned();
        }
        // Lines of the same message are newer.
        seen.positions.iter().for_each(|position| self.reach(&position.task, &position.cursor));
        seen.lines.iter().for_each(|line| self.reach(&line.task, &line.cursor));
        for notice in seen.notices.iter().filter(|notice| notice.ended) {
            let entry = notice.task.parse().ok().and_then(|task| self.0.get_mut(&task));
            entry.into_iter().for_each(|entry| entry.ended = true);
        }
        self.shorten();
        let id: Vec<_> = self.0.iter().map(|(task, entry)| format!("{task}:{}", entry.cursor)).collect();
        let id = if id.is_empty() { String::new() } else { format!("id: {}\n", id.join(" ")) };
        match (seen.lines.is_empty(), seen.notices.is_empty() && seen.meta.is_none()) {
            (false, _) => format!("{id}event: lines\ndata: {json}\n\n"),
            (true, false) => format!("{id}event: notice\ndata: {json}\n\n"),
            // Browsers store the ID without firing an event.
            (true, true) => format!("{id}\n"),
        }
    }

    /// Evicts excess positions: unread tasks first, then ended ones, then the oldest. Evicted logs are read again
    /// on resume.
    fn shorten(&mut self) {
        let Some(over) = self.0.len().checked_sub(MAX_POSITIONS).filter(|over| *over > 0) else { return };
        let worth = |(task, entry): (&TaskId, &Position)| (!entry.cursor.is_empty(), !entry.ended, *task);
        let mut all: Vec<_> = self.0.iter().map(worth).collect();
        all.sort_unstable();
        all.iter().take(over).for_each(|(.., task)| drop(self.0.remove(task)));
    }
}

/// Serves a log request.
pub(super) async fn read(
    State(services): State<Services>,
    Path(target): Path<String>,
    request: Request,
) -> Result<Response, HttpError> {
    let (parts, _) = request.into_parts();
    let wanted = wanted(&target, &parts.uri, &parts.headers)?;
    let mut progress = Positions::default();
    wanted.resume.iter().for_each(|position| progress.reach(&position.task, &position.cursor));
    let render = move |message: Bytes, json: &str| {
        ReadLogsResponse::decode(message).ok().map(|seen| progress.event(&seen, json))
    };
    sse::events(services, "/quorate.api.v1.TaskService/ReadLogs", parts, &wanted, render).await
}

/// Builds the request from the path, the query and `Last-Event-ID`.
fn wanted(target: &str, uri: &Uri, headers: &HeaderMap) -> Result<ReadLogsRequest, HttpError> {
    let bad = |text: String| HttpError::new(StatusCode::BAD_REQUEST, text);
    let Query(query) = Query::<Params>::try_from_uri(uri).map_err(|e| bad(e.body_text()))?;
    let (task, namespace, job) = match target.split_once('/') {
        Some(("tasks", task)) => (task, "", ""),
        Some(("jobs", job)) => {
            let (namespace, job) = job.split_once('/').unwrap_or(("", job));
            ("", namespace, job)
        }
        _ => {
            let text = "logs are at /api/logs/jobs/NAMESPACE/JOB and /api/logs/tasks/TASK";
            return Err(HttpError::new(StatusCode::NOT_FOUND, text));
        }
    };
    let since = query.since.map(|text| serde_json::from_value(text.as_str().into()).map_err(|_| text));
    let since = since.transpose().map_err(|text| {
        bad(format!("invalid since {text:?}: expected a time such as 2026-11-30T19:07:44Z"))
    })?;
    let stream = match query.stream.as_str() {
        "" => LogStream::Unspecified,
        "stdout" => LogStream::Stdout,
        "stderr" => LogStream::Stderr,
        other => return Err(bad(format!("invalid stream {other:?}: use stdout or stderr"))),
    };
    Ok(ReadLogsRequest {
        task: task.to_owned(),
        namespace: namespace.to_owned(),
        job: job.to_owned(),
        follow: query.follow,
        since,
        tail: query.tail,
        previous: query.previous,
        resume: headers.get(LAST_EVENT).map_or(Ok(Vec::new()), |id| {
            let read = id.to_str().ok().and_then(positions);
            read.ok_or_else(|| bad(format!("invalid {LAST_EVENT} {id:?}: expected the ID of a log event")))
        })?,
        stream: stream.into(),
        include_ended: query.include_ended,
        container: query.container,
    })
}

/// Parses an event ID.
fn positions(id: &str) -> Option<Vec<LogPosition>> {
    let one = |text: &str| {
        let (task, cursor) = text.split_once(':')?;
        Some(LogPosition { task: task.to_owned(), cursor: cursor.to_owned() })
    };
    id.split_whitespace().map(one).collect()
}

#[cfg(test)]
mod tests {
    use quorate_wire::api::{LogLine, LogNotice};

    use super::*;

    fn line(task: u32, cursor: &str) -> ReadLogsResponse {
        let line = LogLine { task: format!("t{task}"), cursor: cursor.to_owned(), ..LogLine::default() };
        ReadLogsResponse { lines: vec![line], ..ReadLogsResponse::default() }
    }

    fn position(task: u32, cursor: &str) -> ReadLogsResponse {
        let position = LogPosition { task: format!("t{task}"), cursor: cursor.to_owned() };
        ReadLogsResponse { positions: vec![position], ..ReadLogsResponse::default() }
    }

    #[test]
    fn an_id_also_speaks_of_tasks_without_a_line_and_a_sign_of_life_is_no_event() {
        let mut progress = Positions::default();
        assert_eq!(progress.event(&position(1000, "c7"), "{}"), "id: t1000:c7\n\n");
        assert_eq!(progress.event(&ReadLogsResponse::default(), "{}"), ":\n\n");
        let event = progress.event(&line(999, "c1"), "{}");
        assert_eq!(event, "id: t999:c1 t1000:c7\nevent: lines\ndata: {}\n\n");
        let id = event.strip_prefix("id: ").unwrap().split('\n').next().unwrap();
        assert_eq!(positions(id).unwrap().len(), 2);
    }

    #[test]
    fn event_id_evicts_unread_then_ended_then_oldest_tasks() {
        let mut progress = Positions::default();
        (0..=MAX_POSITIONS as u32).for_each(|task| drop(progress.event(&line(900 + task, "c1"), "{}")));
        assert!(!progress.0.contains_key(&TaskId(900)) && progress.0.contains_key(&TaskId(1000)), "by age");
        let notice = LogNotice { task: "t1000".to_owned(), ended: true, ..LogNotice::default() };
        progress.event(&ReadLogsResponse { notices: vec![notice], ..Default::default() }, "{}");
        progress.event(&line(5, "c1"), "{}");
        assert!(!progress.0.contains_key(&TaskId(1000)), "what has ended goes before what still writes");
        progress.event(&position(2000, ""), "{}");
        assert!(!progress.0.contains_key(&TaskId(2000)) && progress.0.contains_key(&TaskId(5)));
    }
}
