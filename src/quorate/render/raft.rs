//! Raft status, members, log entries and state comparisons.

use std::collections::{BTreeMap, BTreeSet};

use quorate_base::Timestamp;
use quorate_client::ManagerResponse;
use quorate_model::quantity;
use quorate_wire::api::{
    GetRaftStatusResponse, ListStateDigestsResponse, LogEntry, ManagerNotice, ManagerState, RaftMember,
    RaftStatus, StateDivergence,
};
use quorate_wire::common::{ResponseMeta, moment};
use serde::Serialize;
use serde_json::{Value, json};

use super::style::Tint;
use super::table::{Align, Cell, Column, Keep, Layout, column, draw};
use super::words::{NONE, age, flow, or_none, short, span, word};

/// Each endpoint's response or error as JSON.
pub(crate) fn documents<A: Serialize>(key: &str, responses: &[ManagerResponse<A>]) -> Vec<Value> {
    let one = |one: &ManagerResponse<A>| match &one.answer {
        Ok(response) => json!({ "endpoint": one.endpoint, key: response }),
        Err(failed) => json!({ "endpoint": one.endpoint, "error": failed.failure }),
    };
    responses.iter().map(one).collect()
}

/// One line per unreachable manager.
pub(crate) fn silent<A>(responses: &[ManagerResponse<A>]) -> Vec<String> {
    let failed = responses.iter().filter_map(|one| Some((&one.endpoint, one.answer.as_ref().err()?)));
    let mut lines: Vec<String> =
        failed.map(|(endpoint, failed)| format!("{endpoint} is unreachable: {}", failed.failure)).collect();
    lines.sort();
    lines
}

/// Appends warnings to a table.
fn noted(table: &str, notes: &[String], layout: &Layout) -> String {
    let mut out = table.to_owned();
    for note in notes {
        let note = flow(format!("! {note}").split(' '), " ", "  ", layout.width);
        out.push_str(&format!("\n{}", layout.style.tint(Tint::Warn, &note)));
    }
    out
}

/// The successful responses.
fn given<A>(responses: &[ManagerResponse<A>]) -> impl Iterator<Item = &A> {
    responses.iter().filter_map(|one| one.answer.as_ref().ok())
}

fn meta(response: &GetRaftStatusResponse) -> ResponseMeta {
    response.meta.clone().unwrap_or_default()
}

fn state(response: &GetRaftStatusResponse) -> ManagerState {
    response.raft.as_ref().map_or(ManagerState::Unspecified, |raft| raft.state())
}

/// The response of the leader with the highest term, or of the most up-to-date manager.
pub(crate) fn best(responses: &[ManagerResponse<GetRaftStatusResponse>]) -> Option<&GetRaftStatusResponse> {
    let leads = |response: &GetRaftStatusResponse| state(response) == ManagerState::Leader;
    given(responses).max_by_key(|response| {
        let meta = meta(response);
        (leads(response), meta.term, meta.applied_revision)
    })
}

/// Whether a leader responded.
pub(crate) fn has_leader(responses: &[ManagerResponse<GetRaftStatusResponse>]) -> bool {
    given(responses).any(|response| state(response) == ManagerState::Leader)
}

/// One line per pair of managers whose states differ.
pub(crate) fn divergences<'a>(
    reported: impl Iterator<Item = (String, &'a [StateDivergence])>,
) -> Vec<String> {
    let mut pairs = BTreeMap::new();
    for (manager, others) in reported {
        for other in others {
            let pair = [&manager, &other.manager].map(String::clone);
            let pair = if pair[0] <= pair[1] { pair } else { [other.manager.clone(), manager.clone()] };
            pairs.insert(pair, other.revision);
        }
    }
    let line = |([one, other], revision): ([String; 2], u64)| {
        format!(
            "{one} and {other} have diverged at revision {revision}: run quorate raft verify to find the one that differs"
        )
    };
    pairs.into_iter().map(line).collect()
}

/// Operator notices, deduplicated across managers.
pub(crate) fn notices<'a>(reported: impl Iterator<Item = &'a ManagerNotice>) -> Vec<String> {
    let mut known: BTreeMap<(&str, i32, &str), &ManagerNotice> = BTreeMap::new();
    for notice in reported {
        // Notices without a topic differ only in their text.
        let text = if notice.topic == 0 { notice.words.as_str() } else { "" };
        known.entry((&notice.manager, notice.topic, text)).or_insert(notice);
    }
    let line = |notice: &ManagerNotice| {
        let ago = notice.ago.as_ref().map(|ago| format!(" ({} ago)", age(span(ago)))).unwrap_or_default();
        format!("{}: {}{ago}", notice.manager, notice.words)
    };
    known.into_values().map(line).collect()
}

const STATUS: &[Column<GetRaftStatusResponse>] = &[
    column("leads", "", Align::Left, Keep::Always, |row, _| {
        if state(row) == ManagerState::Leader { "*" } else { "" }.into()
    }),
    column("name", "NAME", Align::Left, Keep::Always, |row, _| meta(row).manager.into()),
    column("id", "RAFT ID", Align::Left, Keep::Until(6), |row, _| row.raft_id.as_str().into()),
    column("state", "STATE", Align::Left, Keep::Always, |row, _| {
        word(state(row).as_str_name(), "MANAGER_STATE").into()
    }),
    column("term", "TERM", Align::Right, Keep::Always, |row, _| Cell::number(meta(row).term)),
    column("vote", "VOTED FOR", Align::Left, Keep::Until(5), |row, _| {
        let voted = row.members.iter().find(|member| member.raft_id == row.voted_for);
        voted.map_or(NONE, |member| member.name.as_str()).into()
    }),
    column("last", "LAST LOG", Align::Right, Keep::Until(1), |row, _| {
        figure(row, |raft| raft.last_log_index)
    }),
    column("committed", "COMMITTED", Align::Right, Keep::Until(2), |row, _| {
        figure(row, |raft| raft.committed_index)
    }),
    column("applied", "APPLIED", Align::Right, Keep::Always, |row, _| figure(row, |raft| raft.applied_index)),
    column("image", "IMAGE", Align::Right, Keep::Until(3), |row, _| figure(row, |raft| raft.image_index)),
    column("purged", "PURGED", Align::Right, Keep::Until(7), |row, _| figure(row, |raft| raft.purged_index)),
    column("agreed", "AGREED", Align::Right, Keep::Until(4), |row, _| match row.agreed_revision {
        0 => NONE.into(),
        agreed => Cell::number(agreed),
    }),
    column("store", "STORE", Align::Right, Keep::Until(8), |row, _| {
        quantity::memory(row.raft.as_ref().map_or(0, |raft| raft.store_bytes)).into()
    }),
    column("version", "VERSION", Align::Left, Keep::Until(9), |row, _| or_none(&row.binary_version).into()),
    column("follows", "FOLLOWS", Align::Right, Keep::Until(10), |row, _| Cell::number(row.follows_version)),
];

fn figure(row: &GetRaftStatusResponse, part: fn(&RaftStatus) -> u64) -> Cell {
    Cell::number(row.raft.as_ref().map_or(0, part))
}

/// Renders the Raft status of each manager.
pub(crate) fn status(
    responses: &[ManagerResponse<GetRaftStatusResponse>],
    layout: &Layout,
) -> Result<String, String> {
    let mut rows: Vec<GetRaftStatusResponse> = given(responses).cloned().collect();
    rows.sort_by_key(|row| meta(row).manager);
    let table = draw(STATUS, &rows, layout, Timestamp::EPOCH)?;
    let mut notes = silent(responses);
    notes.extend(divergences(rows.iter().map(|row| (meta(row).manager, row.divergences.as_slice()))));
    notes.extend(notices(rows.iter().flat_map(|row| &row.notices)));
    let newest = rows.iter().map(|row| row.follows_version).max().unwrap_or(0);
    notes.extend(rows.iter().filter(|row| row.follows_version < newest).map(|row| {
        let manager = meta(row).manager;
        let follows = row.follows_version;
        format!("{manager} only supports cluster version {follows}: upgrade it to enable version {newest}")
    }));
    Ok(noted(&table, &notes, layout))
}

/// A member and the responding manager's last log index.
struct Peer {
    member: RaftMember,
    last: u64,
}

const PEERS: &[Column<Peer>] = &[
    column("leads", "", Align::Left, Keep::Always, |row, _| if row.member.leader { "*" } else { "" }.into()),
    column("name", "NAME", Align::Left, Keep::Always, |row, _| row.member.name.as_str().into()),
    column("id", "RAFT ID", Align::Left, Keep::Until(4), |row, _| row.member.raft_id.as_str().into()),
    column("address", "RAFT ADDRESS", Align::Left, Keep::Until(2), |row, _| {
        row.member.raft_address.as_str().into()
    }),
    column("role", "ROLE", Align::Left, Keep::Always, |row, _| {
        word(row.member.role().as_str_name(), "MANAGER_ROLE").into()
    }),
    column("matched", "MATCHED", Align::Right, Keep::Always, |row, _| {
        row.member.matched_index.map_or_else(|| NONE.into(), Cell::number)
    }),
    column("lag", "LAG", Align::Right, Keep::Always, |row, _| {
        let lag = row.member.matched_index.map(|matched| row.last.saturating_sub(matched));
        lag.map_or_else(|| NONE.into(), Cell::number)
    }),
    column("answered", "ANSWERED", Align::Left, Keep::Always, |row, _| {
        let answered = row.member.last_answer.as_ref();
        answered.map_or_else(|| NONE.to_owned(), |ago| format!("{} ago", short(span(ago)))).into()
    }),
    column("rtt", "ROUND TRIP", Align::Right, Keep::Until(3), |row, _| {
        row.member.round_trip.as_ref().map_or_else(|| NONE.to_owned(), |took| short(span(took))).into()
    }),
    column("failed", "FAILED CALLS", Align::Right, Keep::Until(5), |row, _| {
        Cell::number(row.member.failed_calls)
    }),
    column("version", "VERSION", Align::Left, Keep::Until(6), |row, _| {
        or_none(&row.member.binary_version).into()
    }),
];

/// Renders the members from the most authoritative response.
pub(crate) fn peers(
    responses: &[ManagerResponse<GetRaftStatusResponse>],
    layout: &Layout,
) -> Result<String, String> {
    let Some(best) = best(responses) else {
        return Ok(noted("no manager is reachable", &silent(responses), layout));
    };
    let meta = meta(best);
    let leads = state(best) == ManagerState::Leader;
    let last = best.raft.as_ref().map_or(0, |raft| raft.last_log_index);
    let rows: Vec<Peer> = best.members.iter().cloned().map(|member| Peer { member, last }).collect();
    let table = draw(PEERS, &rows, layout, Timestamp::EPOCH)?;
    let mut notes = silent(responses);
    if !leads {
        notes.insert(
            0,
            format!("no leader is reachable: {} has no replication progress to report", meta.manager),
        );
    }
    if best.members_changing {
        notes.push("a membership change is in progress".to_owned());
    }
    let part = if leads { "leader" } else { "not the leader" };
    let head = format!("members reported by {} ({part}, term {}, last log {last})", meta.manager, meta.term);
    Ok(noted(&format!("{head}\n{table}"), &notes, layout))
}

/// A command of an entry, or the entry itself where it has none.
struct Line {
    index: String,
    term: String,
    time: String,
    actor: String,
    what: String,
    request: String,
    bytes: Option<u64>,
}

const LOG: &[Column<Line>] = &[
    column("index", "INDEX", Align::Right, Keep::Always, |row, _| row.index.as_str().into()),
    column("term", "TERM", Align::Right, Keep::Until(3), |row, _| row.term.as_str().into()),
    column("time", "TIME", Align::Left, Keep::Until(2), |row, _| row.time.as_str().into()),
    column("actor", "BY", Align::Left, Keep::Until(1), |row, _| row.actor.as_str().into()),
    column("what", "WHAT", Align::Left, Keep::Shorten(24), |row, _| row.what.as_str().into()),
    column("request", "REQUEST ID", Align::Left, Keep::Until(4), |row, _| row.request.as_str().into()),
    column("bytes", "BYTES", Align::Right, Keep::Until(5), |row, _| {
        row.bytes.map_or_else(|| "".into(), Cell::number)
    }),
];

/// Renders one line per command, marking entries after `committed`.
pub(crate) fn log(entries: &[LogEntry], committed: u64, layout: &Layout) -> Result<String, String> {
    let mut lines = Vec::new();
    for entry in entries {
        let open = if entry.index > committed { " (not committed yet)" } else { "" };
        let blank = Line {
            index: entry.index.to_string(),
            term: entry.term.to_string(),
            time: String::new(),
            actor: String::new(),
            what: format!("{}{open}", entry.words),
            request: String::new(),
            bytes: Some(entry.bytes),
        };
        if entry.commands.is_empty() {
            lines.push(blank);
            continue;
        }
        for (at, command) in entry.commands.iter().enumerate() {
            let first = at == 0;
            let once = |text: &str| if first { text.to_owned() } else { String::new() };
            lines.push(Line {
                index: once(&blank.index),
                term: once(&blank.term),
                time: command.time.as_ref().map(|time| moment(time).to_string()).unwrap_or_default(),
                actor: command.actor.clone(),
                what: format!("{}{open}", command.words),
                request: command.request_id.clone(),
                bytes: blank.bytes.filter(|_| first),
            });
        }
        let more = (entry.command_count as usize).saturating_sub(entry.commands.len());
        if more > 0 {
            let what = format!("and {more} more commands");
            lines.push(Line { index: String::new(), term: String::new(), what, bytes: None, ..blank });
        }
    }
    draw(LOG, &lines, layout, Timestamp::EPOCH)
}

/// One manager's result in a comparison.
struct Verdict {
    name: String,
    digest: String,
    verdict: &'static str,
}

const VERDICTS: &[Column<Verdict>] = &[
    column("name", "NAME", Align::Left, Keep::Always, |row, _| row.name.as_str().into()),
    column("digest", "DIGEST", Align::Left, Keep::Always, |row, _| row.digest.as_str().into()),
    column("state", "STATE", Align::Left, Keep::Always, |row, _| {
        Cell::from(row.verdict).tint(match row.verdict {
            SAME => Tint::Good,
            OTHER => Tint::Bad,
            _ => Tint::Warn,
        })
    }),
];
const SAME: &str = "same";
const OTHER: &str = "differs";
const BEHIND: &str = "not there";

/// The states of all managers, compared at one revision.
pub(crate) struct Comparison {
    /// The compared revision, or 0 if there is none in common.
    pub(crate) revision: u64,
    /// Managers with the most common digest.
    pub(crate) same: Vec<String>,
    /// Managers with another digest; all of them in a tie.
    pub(crate) other: Vec<String>,
    /// Reachable managers that have no digest at this revision.
    pub(crate) behind: Vec<String>,
    digests: BTreeMap<String, String>,
}

impl Comparison {
    /// Compares at the revision that most managers have in common, the newest of those.
    pub(crate) fn new(responses: &[ManagerResponse<ListStateDigestsResponse>]) -> Self {
        let by_manager: BTreeMap<String, BTreeMap<u64, String>> = given(responses)
            .map(|response| {
                let digests = response.digests.iter().map(|one| (one.revision, one.digest.clone()));
                (response.meta.clone().unwrap_or_default().manager, digests.collect())
            })
            .collect();
        let revisions: BTreeSet<u64> = by_manager.values().flat_map(BTreeMap::keys).copied().collect();
        let having =
            |revision: &u64| by_manager.values().filter(|known| known.contains_key(revision)).count();
        let revision =
            revisions.into_iter().max_by_key(|revision| (having(revision), *revision)).unwrap_or(0);
        let digests: BTreeMap<String, String> = by_manager
            .iter()
            .filter_map(|(name, known)| Some((name.clone(), known.get(&revision)?.clone())))
            .collect();
        let mut counts: BTreeMap<&String, usize> = BTreeMap::new();
        digests.values().for_each(|digest| *counts.entry(digest).or_default() += 1);
        let max = counts.values().max().copied().unwrap_or(0);
        let mut leading = counts.iter().filter(|(_, count)| **count == max).map(|(digest, _)| *digest);
        // A tie has no winner.
        let right = leading.next().filter(|_| leading.next().is_none()).cloned();
        let (same, other) =
            digests.iter().partition::<Vec<_>, _>(|(_, digest)| right.as_ref() == Some(*digest));
        let names = |some: Vec<(&String, &String)>| some.into_iter().map(|(name, _)| name.clone()).collect();
        let behind = by_manager.keys().filter(|name| !digests.contains_key(*name)).cloned().collect();
        Self { revision, same: names(same), other: names(other), behind, digests }
    }

    pub(crate) fn to_text(&self, notes: &[String], layout: &Layout) -> Result<String, String> {
        let row = |names: &[String], verdict: &'static str| -> Vec<Verdict> {
            let digest = |name: &String| self.digests.get(name).cloned().unwrap_or_else(|| NONE.to_owned());
            names.iter().map(|name| Verdict { name: name.clone(), digest: digest(name), verdict }).collect()
        };
        let mut rows = row(&self.same, SAME);
        rows.extend(row(&self.other, OTHER));
        rows.extend(row(&self.behind, BEHIND));
        rows.sort_by(|a, b| a.name.cmp(&b.name));
        let table = draw(VERDICTS, &rows, layout, Timestamp::EPOCH)?;
        Ok(noted(&format!("states at revision {}\n{table}", self.revision), notes, layout))
    }

    pub(crate) fn to_json(&self, responses: &[ManagerResponse<ListStateDigestsResponse>]) -> Value {
        json!({
            "revision": self.revision.to_string(),
            "same": self.same,
            "differ": self.other,
            "behind": self.behind,
            "managers": documents("digests", responses),
        })
    }
}

#[cfg(test)]
mod tests;
