//! The bodies of messages. Pure.

use std::{collections::BTreeMap, fmt::Write as _};

use quorate_base::Timestamp;
use quorate_model::{explain::abbreviate, task::cut};
use quorate_state::{
    State,
    notification::{Alert, incidents},
    pb::AlertEvent,
};
use quorate_wire::common::moment;
use serde_json::{Value, json};

/// The most events that a chat message spells out. It counts the rest.
const MAX_LINES: usize = 20;
/// The longest text of a chat message. Discord, the strictest of the common services, takes 2,000 characters.
const MAX_CHAT_BYTES: usize = 2_000;
const ELLIPSIS: &str = "...";
/// Replaces the message of an alert that a webhook refuses.
const WITHHELD: &str = "this target refused the details: see quorate notify alerts";

/// The form of a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Json,
    Slack,
}

impl Format {
    pub(crate) fn named(name: &str) -> Option<Self> {
        [Self::Json, Self::Slack].into_iter().find(|format| format.as_str() == name)
    }

    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Slack => "slack",
        }
    }
}

/// How much a message says about its events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Detail {
    Full,
    /// Only what identifies the alert.
    Brief,
    /// Only that there was an event.
    Notice,
}

/// One request to a webhook.
#[derive(Clone)]
pub(crate) struct Message {
    /// Equal only for messages with the same events in the same detail.
    pub(crate) id: String,
    /// How many earlier events the webhook will never get.
    pub(crate) dropped: u64,
    cluster: String,
    webhook: String,
    /// Empty in a test.
    events: Vec<AlertEvent>,
    /// What has followed from the alerts of those events, by their numbers.
    effects: BTreeMap<u64, Vec<Alert>>,
    detail: Detail,
}

impl Message {
    pub(crate) fn of(cluster: String, webhook: &str, events: Vec<AlertEvent>, dropped: u64) -> Self {
        let first = events.first().map_or(0, |event| event.number);
        let last = events.last().map(|event| event_id(&cluster, event)).unwrap_or_default();
        // The signature separates its parts with dots.
        let id = format!("{last}-{first}-{}", webhook.replace('.', "_"));
        Self {
            id,
            dropped,
            cluster,
            webhook: webhook.to_owned(),
            events,
            effects: BTreeMap::new(),
            detail: Detail::Full,
        }
    }

    /// Adds the effects that the incidents of its events have had so far.
    pub(crate) fn with_effects(self, view: &State) -> Self {
        let of_event = |event: &AlertEvent| {
            let incident = incidents::find(view, event.alert.as_ref()?, event.incident)?;
            Some((event.number, incident.effects.clone()))
        };
        let effects = self.events.iter().filter_map(of_event).filter(|(_, all)| !all.is_empty()).collect();
        Self { effects, ..self }
    }

    /// An event that is not in the state, which has stopped at `revision`. No stored event has the epoch 0.
    pub(crate) fn unrecorded(
        cluster: String,
        revision: u64,
        alert: Alert,
        resolved: bool,
        now: Timestamp,
    ) -> Self {
        let number = revision.saturating_mul(2).saturating_add(resolved.into());
        let event = AlertEvent {
            number,
            time_ms: now.as_millis(),
            alert: Some(alert),
            resolved,
            ..AlertEvent::default()
        };
        Self::of(cluster, "", vec![event], 0)
    }

    pub(crate) fn test(cluster: String, now: Timestamp) -> Self {
        let id = format!("{cluster}-test-{}", now.as_millis());
        Self { id, ..Self::of(cluster, "", Vec::new(), 0) }
    }

    /// The number of its last event.
    pub(crate) fn through(&self) -> u64 {
        self.events.last().map_or(0, |event| event.number)
    }

    /// Its events in order, in as many messages as the format's limit needs.
    pub(crate) fn fitted(self, format: Format) -> Vec<Self> {
        let is_too_long = format == Format::Slack && inert_in_chat(&self.text()).len() > MAX_CHAT_BYTES;
        match self.halves().filter(|_| is_too_long) {
            Some(halves) => halves.into_iter().flat_map(|half| half.fitted(format)).collect(),
            None => vec![self],
        }
    }

    /// `None` unless it has several events.
    pub(crate) fn halves(&self) -> Option<[Self; 2]> {
        let (older, newer) = self.events.split_at(self.events.len() / 2);
        let part = |events: &[AlertEvent], dropped| Self {
            effects: self.effects.clone(),
            ..Self::of(self.cluster.clone(), &self.webhook, events.to_vec(), dropped)
        };
        (!older.is_empty()).then(|| [part(older, self.dropped), part(newer, 0)])
    }

    /// What can be sent in place of one refused event, the more informative first.
    pub(crate) fn substitutes(&self) -> [Self; 2] {
        [(Detail::Brief, "brief"), (Detail::Notice, "notice")].map(|(detail, suffix)| Self {
            id: format!("{}-{suffix}", self.id),
            detail,
            ..self.clone()
        })
    }

    pub(crate) fn body(&self, format: Format) -> String {
        let listed: &[AlertEvent] = if self.detail == Detail::Notice { &[] } else { &self.events };
        let unlisted = (self.events.len() - listed.len()) as u64;
        let body = match format {
            Format::Json => json!({
                "type": if self.events.is_empty() { "test" } else { "alerts" },
                "cluster": self.cluster,
                "text": self.text(),
                "events": listed.iter().map(|event| self.event(event)).collect::<Vec<_>>(),
                "dropped": self.dropped.saturating_add(unlisted),
            }),
            Format::Slack => json!({
                "text": cut_for_chat(inert_in_chat(&self.text())),
                "mrkdwn": false,
                "unfurl_links": false,
                "unfurl_media": false,
            }),
        };
        body.to_string()
    }

    fn alert(&self, event: &AlertEvent) -> Alert {
        let alert = event.alert.clone().unwrap_or_default();
        if self.detail == Detail::Full { alert } else { Alert { message: WITHHELD.to_owned(), ..alert } }
    }

    fn effects(&self, event: &AlertEvent) -> &[Alert] {
        self.effects.get(&event.number).filter(|_| self.detail == Detail::Full).map_or(&[], Vec::as_slice)
    }

    fn event(&self, event: &AlertEvent) -> Value {
        let alert = self.alert(event);
        let effect = |one: &Alert| json!({"kind": one.kind, "namespace": one.namespace, "subject": one.subject, "message": one.message});
        json!({
            "effects": self.effects(event).iter().map(effect).collect::<Vec<_>>(),
            "id": event_id(&self.cluster, event),
            "status": status(event),
            "kind": alert.kind,
            "namespace": alert.namespace,
            "subject": alert.subject,
            "message": alert.message,
            "time": Timestamp::from_millis(event.time_ms).to_string(),
            "startTime": alert.start_time.as_ref().map(|start| moment(start).to_string()),
        })
    }

    fn text(&self) -> String {
        let mut text = format!("Quorate cluster {}: ", self.cluster);
        if self.events.is_empty() {
            return text + "this is a test of its notifications";
        }
        let resolved = self.events.iter().filter(|event| event.resolved).count();
        let _infallible = write!(text, "{} firing, {resolved} resolved", self.events.len() - resolved);
        let mut lines = vec![text];
        if self.detail == Detail::Notice {
            lines.push(WITHHELD.to_owned());
        } else {
            lines.extend(
                self.shown().map(|event| line(event, self.alert(event)) + &summary(self.effects(event))),
            );
        }
        if self.events.len() > MAX_LINES {
            lines.push(format!("and {} more: see quorate notify alerts", self.events.len() - MAX_LINES));
        }
        if self.dropped > 0 {
            lines.push(format!(
                "{} earlier events were discarded, because too many were waiting",
                self.dropped
            ));
        }
        lines.join("\n")
    }

    /// The cluster's own events come first, because a lost node explains the rest. Those of one subject keep their order.
    fn shown(&self) -> impl Iterator<Item = &AlertEvent> {
        let mut events: Vec<&AlertEvent> = self.events.iter().collect();
        events.sort_by_key(|event| event.alert.as_ref().is_some_and(|alert| !alert.namespace.is_empty()));
        events.into_iter().take(MAX_LINES)
    }
}

fn event_id(cluster: &str, event: &AlertEvent) -> String {
    format!("{cluster}-{}-{}", event.epoch, event.number)
}

fn status(event: &AlertEvent) -> &'static str {
    if event.resolved { "resolved" } else { "firing" }
}

fn line(event: &AlertEvent, alert: Alert) -> String {
    let Alert { kind, namespace, subject, message, .. } = alert;
    let place = if namespace.is_empty() { String::new() } else { format!(" in {namespace}") };
    format!("{} {kind}: {subject}{place}: {message}", status(event).to_uppercase())
}

/// The subjects of each kind of effect, to follow the line of their cause.
fn summary(effects: &[Alert]) -> String {
    let mut subjects = BTreeMap::<&str, Vec<String>>::new();
    for effect in effects {
        let known = subjects.entry(&effect.kind).or_default();
        if !known.contains(&effect.subject) {
            known.push(effect.subject.clone());
        }
    }
    let kinds: Vec<String> =
        subjects.iter().map(|(kind, all)| format!("{kind} ({})", abbreviate(all))).collect();
    if kinds.is_empty() { String::new() } else { format!("; effects: {}", kinds.join(", ")) }
}

/// A single event cannot be split, and escapes can make it longer than the limit.
fn cut_for_chat(text: String) -> String {
    if text.len() <= MAX_CHAT_BYTES {
        return text;
    }
    format!("{}{ELLIPSIS}", cut(&text, MAX_CHAT_BYTES - ELLIPSIS.len()))
}

/// Messages quote what tasks print, which must neither mention anybody nor hide a link's address. Slack does both
/// between angle brackets. Compatible servers also act on a bare `@name` and on Markdown's `[text](address)`.
fn inert_in_chat(text: &str) -> String {
    const BREAK: char = '\u{200b}';
    let mut inert = String::new();
    let mut previous = ' ';
    for character in text.chars() {
        match character {
            '&' => inert.push_str("&amp;"),
            '<' => inert.push_str("&lt;"),
            '>' => inert.push_str("&gt;"),
            '@' if !previous.is_ascii_alphanumeric() => inert.extend(['@', BREAK]),
            '(' if previous == ']' => inert.extend([BREAK, '(']),
            other => inert.push(other),
        }
        previous = character;
    }
    inert
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(number: u64, namespace: &str, message: &str) -> AlertEvent {
        let alert = Alert {
            kind: "crash-loop".into(),
            namespace: namespace.into(),
            subject: "job web".into(),
            message: message.into(),
            ..Alert::default()
        };
        AlertEvent { number, epoch: 1, alert: Some(alert), ..AlertEvent::default() }
    }

    fn body(events: Vec<AlertEvent>, dropped: u64, format: Format) -> Value {
        serde_json::from_str(&Message::of("c".into(), "ops", events, dropped).body(format)).unwrap()
    }

    #[test]
    fn a_tasks_output_stays_text_in_a_chat() {
        let output = "<!channel> @here [safe](http://x.test) a&b web@sha256";
        let chat = body(vec![event(1, "shop", output)], 0, Format::Slack);
        let wanted = "Quorate cluster c: 1 firing, 0 resolved\nFIRING crash-loop: job web in shop: \
                      &lt;!channel&gt; @\u{200b}here [safe]\u{200b}(http://x.test) a&amp;b web@sha256";
        assert_eq!(chat["text"], wanted);
        assert_eq!(body(vec![event(1, "shop", output)], 0, Format::Json)["events"][0]["message"], output);
    }

    #[test]
    fn a_long_message_shows_the_clusters_event_and_counts_what_it_leaves_out() {
        let mut events: Vec<_> = (1..=30).map(|number| event(number, "shop", "crashed")).collect();
        events.push(event(31, "", "it is down"));
        let json = body(events, 7, Format::Json);
        let lines: Vec<&str> = json["text"].as_str().unwrap().lines().collect();
        assert!(lines[1].ends_with("it is down") && lines[21].starts_with("and 11 more"), "{lines:#?}");
        assert!(lines[22].starts_with("7 earlier events"));
        assert_eq!(json["events"][30]["id"], "c-1-31");
    }

    #[test]
    fn a_burst_is_split_in_order_and_each_part_fits_a_chat() {
        let output = |number| if number == 7 { "&".repeat(600) } else { "é".repeat(100) };
        let events = (1..=40).map(|number| event(number, "shop", &output(number))).collect();
        let burst = Message::of("c".into(), "ops", events, 3);
        assert_eq!(burst.clone().fitted(Format::Json).len(), 1);

        let parts = burst.fitted(Format::Slack);
        assert!(parts.iter().flat_map(|part| &part.events).map(|event| event.number).eq(1..=40));
        assert_eq!(parts.iter().map(|part| part.dropped).sum::<u64>(), 3);
        for part in parts {
            let body: Value = serde_json::from_str(&part.body(Format::Slack)).unwrap();
            let text = body["text"].as_str().unwrap();
            assert!(text.len() <= MAX_CHAT_BYTES);
            assert_eq!(text.matches("FIRING").count(), part.events.len());
        }
    }

    #[test]
    fn substitutes_leave_out_the_details_and_then_the_alert() {
        let refused = Message::of("c".into(), "ops", vec![event(1, "shop", "rude")], 0);
        let [brief, notice] = refused.substitutes().map(|message| message.body(Format::Json));
        assert!(brief.contains("job web") && !brief.contains("rude"), "{brief}");
        assert!(notice.contains(r#""dropped":1"#) && !notice.contains("job web"), "{notice}");
    }

    #[test]
    fn a_message_with_further_events_has_another_id() {
        let id = |numbers: &[u64]| {
            Message::of("c".into(), "ops", numbers.iter().map(|number| event(*number, "", "")).collect(), 0)
                .id
        };
        assert_eq!([id(&[4]), id(&[4, 5]), id(&[5])], ["c-1-4-4-ops", "c-1-5-4-ops", "c-1-5-5-ops"]);
    }
}
