//! `/log-level` shows and changes the log filter. `/logs` returns recent lines.

use std::{convert::Infallible, time::Duration};

use axum::{
    Router,
    extract::{DefaultBodyLimit, Query, State as Shared},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
    routing::get,
};
use quorate_base::{
    tasks::{TaskGroup, TaskKind},
    time::{format_duration, parse_duration},
};
use serde::Deserialize;
use tokio::sync::watch;
use tracing::{error, info};

use crate::logging::{FilterOverride, LogError, LogHandle};

/// Maximum size of a filter.
const MAX_FILTER: usize = 4 << 10;
/// Maximum duration of a temporary filter.
const LONGEST: Duration = Duration::from_secs(24 * 3600);
/// The default time range of `/logs`.
const RECENT: Duration = Duration::from_secs(600);

#[derive(Clone)]
struct Logs {
    log: LogHandle,
    overrides: watch::Sender<Option<(FilterOverride, Duration)>>,
}

/// The routes.
pub(super) fn routes(log: LogHandle, group: &TaskGroup) -> Router {
    let (overrides, overridden) = watch::channel(None);
    group.spawn(TaskKind::best_effort("log filter"), expire_overrides(log.clone(), overridden));
    Router::new()
        .route("/log-level", get(show).put(change))
        .route("/logs", get(lines))
        .layer(DefaultBodyLimit::max(MAX_FILTER))
        .with_state(Logs { log, overrides })
}

/// Restores the filter when an override expires. A new override replaces the previous one.
async fn expire_overrides(
    log: LogHandle,
    mut overridden: watch::Receiver<Option<(FilterOverride, Duration)>>,
) -> Result<(), Infallible> {
    let mut token = None;
    loop {
        let over = async {
            match token {
                Some((token, span)) => {
                    tokio::time::sleep(span).await;
                    token
                }
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            changed = overridden.changed() => {
                if changed.is_err() {
                    return Ok(());
                }
                token = *overridden.borrow_and_update();
            }
            ended = over => {
                match log.restore(ended) {
                    Ok(Some(filter)) => info!(filter, "log filter restored"),
                    Ok(None) => {}
                    Err(error) => error!(%error, "cannot restore the log filter"),
                }
                token = None;
            }
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct For {
    r#for: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Since {
    since: Option<String>,
}

async fn show(Shared(logs): Shared<Logs>) -> Response {
    match logs.log.filter() {
        Ok(filter) => format!("{filter}\n").into_response(),
        Err(error) => failed(&error),
    }
}

async fn change(Shared(logs): Shared<Logs>, Query(query): Query<For>, filter: String) -> Response {
    let filter = filter.trim();
    let span = match query.r#for.as_deref().map(|text| span("for", text)).transpose() {
        Ok(span) => span,
        Err(why) => return (StatusCode::BAD_REQUEST, why).into_response(),
    };
    let changed = match span {
        None => logs.log.set_filter(filter),
        Some(span) => logs.log.override_filter(filter).map(|token| {
            logs.overrides.send_replace(Some((token, span)));
        }),
    };
    let during = span.map(|span| format!(" for {}", format_duration(span))).unwrap_or_default();
    match changed {
        Ok(()) => {
            info!(filter, during, "the log filter was changed");
            format!("{filter}{during}\n").into_response()
        }
        Err(error) => failed(&error),
    }
}

async fn lines(Shared(logs): Shared<Logs>, Query(query): Query<Since>) -> Response {
    match query.since.as_deref().map_or(Ok(RECENT), |text| span("since", text)) {
        Ok(span) => ([(header::CONTENT_TYPE, "application/x-ndjson")], logs.log.recent(span)).into_response(),
        Err(why) => (StatusCode::BAD_REQUEST, why).into_response(),
    }
}

/// Parses a duration query parameter.
fn span(name: &str, text: &str) -> Result<Duration, String> {
    let refuse = |why: String| format!("{name}={text}: {why}\n");
    match parse_duration(text) {
        Ok(span) if span.is_zero() || span > LONGEST => Err(refuse(format!(
            "expected a positive duration up to {}, such as 10m",
            format_duration(LONGEST)
        ))),
        Ok(span) => Ok(span),
        Err(error) => Err(refuse(error.to_string())),
    }
}

fn failed(error: &LogError) -> Response {
    let status = match error {
        LogError::Filter { .. } => StatusCode::BAD_REQUEST,
        LogError::Format { .. }
        | LogError::AlreadySet { .. }
        | LogError::Thread(_)
        | LogError::Reload { .. } => StatusCode::INTERNAL_SERVER_ERROR,
    };
    (status, format!("{error}\n")).into_response()
}
