//! Cluster status: leadership, replication and disagreements between managers.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_base::Timestamp;
use quorate_client::ManagerAnswer;
use quorate_model::quantity;
use quorate_wire::api::{GetClusterStatusResponse, Manager, ManagerRole, ManagerState};
use quorate_wire::common::ResponseMeta;
use serde_json::{Value, json};

use super::raft;
use super::style::Tint;
use super::table::{Align, Cell, Column, Keep, Layout, column, draw};
use super::words::{NONE, flow, or_none, short, span, word};

struct Row {
    leads: bool,
    name: String,
    address: String,
    role: String,
    state: String,
    term: String,
    applied: String,
    lag: String,
    contact: String,
    flush: String,
    store: String,
    version: String,
}

const COLUMNS: &[Column<Row>] = &[
    column("leads", "", Align::Left, Keep::Always, |row, _| if row.leads { "*" } else { "" }.into()),
    column("name", "NAME", Align::Left, Keep::Always, |row, _| row.name.as_str().into()),
    column("address", "ADDRESS", Align::Left, Keep::Until(1), |row, _| row.address.as_str().into()),
    column("role", "ROLE", Align::Left, Keep::Until(4), |row, _| row.role.as_str().into()),
    column("state", "STATE", Align::Left, Keep::Always, |row, _| {
        Cell::from(row.state.as_str()).tint(match row.state.as_str() {
            SILENT => Tint::Bad,
            "leader" | "follower" => Tint::Good,
            _ => Tint::Warn,
        })
    }),
    column("term", "TERM", Align::Right, Keep::Until(5), |row, _| row.term.as_str().into()),
    column("applied", "APPLIED", Align::Right, Keep::Until(2), |row, _| row.applied.as_str().into()),
    column("lag", "LAG", Align::Right, Keep::Always, |row, _| row.lag.as_str().into()),
    column("contact", "CONTACT", Align::Left, Keep::Until(3), |row, _| row.contact.as_str().into()),
    column("flush", "FLUSH", Align::Right, Keep::Until(6), |row, _| row.flush.as_str().into()),
    column("store", "STORE", Align::Right, Keep::Until(7), |row, _| row.store.as_str().into()),
    column("version", "VERSION", Align::Left, Keep::Until(8), |row, _| row.version.as_str().into()),
];

/// State shown for an unreachable manager.
const SILENT: &str = "silent";

/// A manager that was not asked counts as reachable if another one has heard from it within this time.
const RECENT_ANSWER: Duration = Duration::from_secs(3);

/// The combined status responses of all managers.
pub(crate) struct View<'a> {
    responses: &'a [ManagerAnswer],
    /// The response of the leader, or of the most up-to-date manager.
    best: Option<&'a GetClusterStatusResponse>,
    leads: bool,
    voters: usize,
    answering_voters: usize,
    /// Voters of which nothing is known, because the client does not discover managers.
    unasked_voters: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    /// There is a leader and a failure can be tolerated, or the cluster has one manager.
    Good,
    /// One more failure would lose quorum.
    Fragile,
    /// There is a leader, but too few managers were asked or reached to tell whether a failure can be tolerated.
    PartlyKnown,
    /// There is a leader, but its writes do not commit.
    Stalled,
    /// Manager states differ.
    Diverged,
    /// No manager is reachable.
    Silent,
    /// No leader is reachable.
    NoLeader,
    /// Fewer than a quorum of voters are reachable.
    NoQuorum,
    /// The managers have not found each other yet.
    NotFormed,
}

fn meta(response: &GetClusterStatusResponse) -> ResponseMeta {
    response.meta.clone().unwrap_or_default()
}

fn state(response: &GetClusterStatusResponse) -> ManagerState {
    response.raft.as_ref().map_or(ManagerState::Unspecified, |raft| raft.state())
}

impl<'a> View<'a> {
    pub(crate) fn new(responses: &'a [ManagerAnswer]) -> Self {
        let given = || responses.iter().filter_map(|one| one.answer.as_ref().ok());
        // A deposed leader may not know it yet: the highest term counts.
        let leader = given()
            .filter(|response| state(response) == ManagerState::Leader)
            .max_by_key(|response| meta(response).term);
        let best = leader.or_else(|| {
            given().max_by_key(|response| (meta(response).term, meta(response).applied_revision))
        });
        let voters: Vec<&Manager> = best.map_or_else(Vec::new, |best| {
            best.managers.iter().filter(|manager| manager.role() == ManagerRole::Voter).collect()
        });
        // A manager that lost its disk keeps its name but does not count until it rejoins.
        let cluster = best.map(|best| meta(best).cluster_id);
        let takes_part = |response: &GetClusterStatusResponse| {
            !matches!(state(response), ManagerState::Joining | ManagerState::Removed)
                && Some(meta(response).cluster_id) == cluster
        };
        let answers_as = |manager: &&&Manager| {
            given().any(|response| meta(response).manager == manager.name && takes_part(response))
        };
        let was_asked = |manager: &Manager| {
            responses.iter().any(|one| one.endpoint == manager.api_address)
                || given().any(|response| meta(response).manager == manager.name)
        };
        let mut answering_voters = voters.iter().filter(answers_as).count();
        let mut unasked_voters = 0;
        for voter in voters.iter().filter(|voter| !was_asked(voter)) {
            match (leader, &voter.last_answer) {
                (None, _) => unasked_voters += 1,
                (Some(_), Some(silence)) if span(silence) < RECENT_ANSWER => answering_voters += 1,
                (Some(_), _) => {}
            }
        }
        let leads = leader.is_some();
        Self { responses, best, leads, voters: voters.len(), answering_voters, unasked_voters }
    }

    /// Whether the managers that responded follow a leader that was not asked, or that this client cannot reach.
    pub(crate) fn follows_unheard_leader(&self) -> bool {
        let Some(top) = self.best.map(meta) else { return false };
        let is_recent = top.last_contact.as_ref().is_some_and(|silence| span(silence) < RECENT_ANSWER);
        let has_responded = self.given().any(|response| meta(response).manager == top.leader);
        let is_out_of_reach = !self.leads && !has_responded && self.answering_voters >= self.quorum();
        (self.unasked_voters > 0 || is_out_of_reach) && !top.leader.is_empty() && is_recent
    }

    /// Voters needed for a decision.
    fn quorum(&self) -> usize {
        self.voters / 2 + 1
    }

    /// How many more managers may fail before writes stop.
    fn tolerates(&self) -> usize {
        let Some(leader) = self.best.filter(|_| self.leads) else { return 0 };
        // The leader knows of lag and blocked links, but takes a moment to miss a voter that has just died.
        let by_responses = self.answering_voters.saturating_sub(self.quorum());
        leader.failure_tolerance.map_or(by_responses, |reported| by_responses.min(reported as usize))
    }

    /// The names of a voter that does not respond to the leader, and of a spare that could take its place.
    pub(crate) fn possible_swap(&self) -> Option<(&'a str, &'a str)> {
        let managers = &self.best.filter(|_| self.leads)?.managers;
        let responds =
            |one: &Manager| one.leader || one.last_answer.is_some_and(|ago| span(&ago) < RECENT_ANSWER);
        let lost = managers.iter().find(|one| one.role() == ManagerRole::Voter && !responds(one))?;
        let is_spare = |one: &&Manager| one.to_vote && one.replaces.is_empty() && one.name != lost.name;
        let spare = managers.iter().filter(is_spare).find(|one| responds(one))?;
        Some((&lost.name, &spare.name))
    }

    pub(crate) fn health(&self) -> Health {
        match () {
            () if self.best.is_none() => Health::Silent,
            () if self.forming() => Health::NotFormed,
            () if self.best.is_some_and(|best| best.writes_stalled) => Health::Stalled,
            () if self.follows_unheard_leader() && self.divergences().is_empty() => Health::PartlyKnown,
            () if self.follows_unheard_leader() => Health::Diverged,
            () if self.answering_voters + self.unasked_voters < self.quorum() => Health::NoQuorum,
            () if !self.leads => Health::NoLeader,
            () if !self.divergences().is_empty() => Health::Diverged,
            () if self.voters > 1 && self.tolerates() == 0 => Health::Fragile,
            () => Health::Good,
        }
    }

    /// Whether the cluster is still bootstrapping.
    fn forming(&self) -> bool {
        self.best.is_some() && self.voters == 0
    }

    /// Describes which managers the bootstrap is waiting for.
    fn formation(&self) -> String {
        let silent: Vec<&str> = self
            .responses
            .iter()
            .filter(|one| one.answer.is_err())
            .map(|one| one.endpoint.as_str())
            .collect();
        let mut joining: Vec<String> = self.given().map(|response| meta(response).manager).collect();
        joining.sort();
        let who = joining.join(", ");
        let verb = if joining.len() == 1 { "is" } else { "are" };
        match silent.as_slice() {
            [] => format!("not formed yet: {who} {verb} joining"),
            silent => format!("not formed yet: {who} {verb} waiting for {}", silent.join(", ")),
        }
    }

    fn given(&self) -> impl Iterator<Item = &'a GetClusterStatusResponse> {
        self.responses.iter().filter_map(|one| one.answer.as_ref().ok())
    }

    /// Which manager states have diverged.
    fn divergences(&self) -> Vec<String> {
        raft::divergences(
            self.given().map(|response| (meta(response).manager, response.divergences.as_slice())),
        )
    }

    /// Describes how many voters are reachable and how many are needed.
    pub(crate) fn quorum_words(&self) -> String {
        let verb = if self.answering_voters == 1 { "is reachable" } else { "are reachable" };
        format!("{} of {} managers {verb}, {} are needed", self.answering_voters, self.voters, self.quorum())
    }

    /// A one-line summary.
    pub(crate) fn headline(&self, layout: &Layout) -> String {
        let Some(best) = self.best else { return "no manager is reachable".to_owned() };
        if self.forming() {
            return format!("cluster {}", self.formation());
        }
        let meta = meta(best);
        let mut parts = vec![format!("cluster {}", or_none(&meta.cluster_id))];
        parts.push(format!("quorum {} of {}", self.quorum(), self.voters));
        if self.leads {
            let count = self.tolerates();
            let failures = if count == 1 { "failure" } else { "failures" };
            parts.push(match count {
                0 => "tolerates no failure".to_owned(),
                _ => format!("tolerates {count} {failures}"),
            });
            parts.push(format!("leader {} (term {})", meta.manager, meta.term));
        } else if self.follows_unheard_leader() {
            parts.push(format!("leader {} (term {})", meta.leader, meta.term));
        } else {
            parts.push(format!("no leader (term {})", meta.term));
        }
        parts.push(format!("revision {}", meta.applied_revision));
        if !self.divergences().is_empty() {
            parts.push("manager states have diverged".to_owned());
        }
        flow(parts.iter().map(String::as_str), " · ", "  ", layout.width)
    }

    /// The summary, the table of managers and any warnings.
    pub(crate) fn to_text(&self, layout: &Layout) -> Result<String, String> {
        let table = draw(COLUMNS, &self.rows(), layout, Timestamp::EPOCH)?;
        let mut out = format!("{}\n{table}", self.headline(layout));
        if let Some(best) = self.best {
            out.push_str(&format!(
                "\n{} · {} tasks running, {} pending · {} of {} nodes ready",
                if best.jobs == 1 { "1 job".to_owned() } else { format!("{} jobs", best.jobs) },
                best.tasks_running,
                best.tasks_pending,
                best.nodes_ready,
                best.nodes_total
            ));
        }
        for note in self.notes() {
            let note = flow(format!("! {note}").split(' '), " ", "  ", layout.width);
            out.push_str(&format!("\n{}", layout.style.tint(Tint::Warn, &note)));
        }
        Ok(out)
    }

    fn rows(&self) -> Vec<Row> {
        let top = self.best.map(meta).unwrap_or_default();
        let mut rows: BTreeMap<String, Row> = BTreeMap::new();
        for manager in self.best.map_or(&[][..], |best| &best.managers) {
            let role = word(manager.role().as_str_name(), "MANAGER_ROLE");
            let silent = self.silence(&manager.api_address);
            rows.insert(manager.name.clone(), row(manager, role, silent.unwrap_or("not asked")));
        }
        for one in self.responses {
            let Ok(response) = &one.answer else { continue };
            let own = meta(response);
            let known = response.managers.iter().find(|manager| manager.name == own.manager);
            let known = known.or_else(|| {
                self.best.and_then(|best| best.managers.iter().find(|manager| manager.name == own.manager))
            });
            let blank = Manager {
                name: own.manager.clone(),
                api_address: one.endpoint.clone(),
                ..Manager::default()
            };
            let manager = known.unwrap_or(&blank);
            let role =
                known.map_or_else(|| NONE.to_owned(), |m| word(m.role().as_str_name(), "MANAGER_ROLE"));
            let raft = response.raft.unwrap_or_default();
            let mut cells = row(manager, role, "");
            cells.leads = state(response) == ManagerState::Leader;
            cells.state = word(state(response).as_str_name(), "MANAGER_STATE");
            cells.term = own.term.to_string();
            cells.applied = own.applied_revision.to_string();
            cells.lag = top.applied_revision.saturating_sub(own.applied_revision).to_string();
            cells.contact = match own.last_contact {
                _ if cells.leads => NONE.to_owned(),
                Some(contact) => short(span(&contact)),
                None => "never".to_owned(),
            };
            cells.flush = raft
                .last_flush
                .filter(|last| span(last) > Duration::ZERO)
                .map_or_else(|| NONE.to_owned(), |last| short(span(&last)));
            cells.store = quantity::memory(raft.store_bytes);
            rows.insert(own.manager, cells);
        }
        let listed: Vec<String> = rows.values().map(|cells| cells.address.clone()).collect();
        // Unreachable endpoints with no known name.
        for one in self.responses.iter().filter(|one| one.answer.is_err() && !listed.contains(&one.endpoint))
        {
            let unknown =
                Manager { name: "?".into(), api_address: one.endpoint.clone(), ..Manager::default() };
            rows.insert(format!("~{}", one.endpoint), row(&unknown, NONE.to_owned(), SILENT));
        }
        rows.into_values().collect()
    }

    /// The state to show if the manager at `address` is unreachable.
    fn silence(&self, address: &str) -> Option<&'static str> {
        self.responses.iter().any(|one| one.endpoint == address && one.answer.is_err()).then_some(SILENT)
    }

    /// Warnings, most severe first.
    pub(crate) fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        let top = self.best.map(meta).unwrap_or_default();
        match self.health() {
            Health::NoQuorum => notes.push(format!("no quorum: {}; writes are blocked", self.quorum_words())),
            Health::Stalled => notes.push("the leader's writes do not commit; writes are blocked".to_owned()),
            Health::NoLeader if self.best.is_some() => notes.push(format!(
                "no leader: {} of {} managers are reachable, but none has been elected since term {}; writes are blocked",
                self.answering_voters, self.voters, top.term
            )),
            _ => {}
        }
        notes.append(&mut self.divergences());
        notes.append(&mut raft::silent(self.responses));
        let mut others: Vec<String> =
            self.given().filter_map(|response| self.disagreement(response, &top)).collect();
        others.sort();
        notes.append(&mut others);
        notes.append(&mut raft::notices(self.given().flat_map(|response| &response.notices)));
        notes.append(&mut super::zones::warnings(&self.voter_zones()));
        notes
    }

    /// The name and zone of each voter. Only a dedicated manager itself knows its zone.
    pub(crate) fn voter_zones(&self) -> Vec<(&'a str, Option<&'a str>)> {
        let zone = |name: &str| {
            let reports = self.best.into_iter().chain(self.given()).flat_map(|response| &response.managers);
            reports.filter(|one| one.name == name).find_map(|one| one.zone.as_deref())
        };
        let managers = self.best.into_iter().flat_map(|best| &best.managers);
        let voters = managers.filter(|one| one.role() == ManagerRole::Voter);
        voters.map(|one| (one.name.as_str(), zone(&one.name))).collect()
    }

    /// Describes how a response differs from the most authoritative one.
    fn disagreement(&self, response: &GetClusterStatusResponse, top: &ResponseMeta) -> Option<String> {
        let own = meta(response);
        let nobody = own.leader.is_empty();
        match () {
            () if !own.cluster_id.is_empty() && own.cluster_id != top.cluster_id => {
                Some(format!("{} belongs to another cluster: {}", own.manager, own.cluster_id))
            }
            () if state(response) == ManagerState::Removed => {
                Some(format!("{} was removed from the cluster but is still running", own.manager))
            }
            // Expected while joining, or when there is no leader.
            () if state(response) == ManagerState::Joining || (nobody && !self.leads) => None,
            () if (&own.leader, own.term) == (&top.leader, top.term) => None,
            () if nobody => Some(format!("{} reports no leader (term {})", own.manager, own.term)),
            () if top.leader.is_empty() => {
                Some(format!("{} reports leader {} (term {})", own.manager, own.leader, own.term))
            }
            () => Some(format!(
                "{} reports leader {} (term {}), {} reports {} (term {})",
                own.manager, own.leader, own.term, top.manager, top.leader, top.term
            )),
        }
    }

    pub(crate) fn to_json(&self) -> Value {
        let top = self.best.map(meta).unwrap_or_default();
        let leader = match () {
            () if self.leads => top.manager.as_str(),
            () if self.follows_unheard_leader() => top.leader.as_str(),
            () => "",
        };
        json!({
            "clusterId": top.cluster_id,
            "leader": leader,
            "term": top.term.to_string(),
            "appliedRevision": top.applied_revision.to_string(),
            "voters": self.voters,
            "quorum": self.quorum(),
            "tolerates": self.tolerates(),
            "managers": raft::documents("status", self.responses),
            "notes": self.notes(),
        })
    }
}

fn row(manager: &Manager, role: String, state: &str) -> Row {
    let none = || NONE.to_owned();
    Row {
        leads: false,
        name: manager.name.clone(),
        address: manager.api_address.clone(),
        role,
        state: state.to_owned(),
        term: none(),
        applied: none(),
        lag: none(),
        contact: none(),
        flush: none(),
        store: none(),
        version: or_none(&manager.binary_version),
    }
}

#[cfg(test)]
mod tests;
