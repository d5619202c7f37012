//! What a client of a one-off job remembers across streams. Pure logic.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_flow::Backlog;
use quorate_wire::common::{AttachOffsets, AttachSize, attach_input, attach_output};
use tokio::sync::mpsc;

use super::{AttachControl, AttachEnd, AttachEvent};

#[derive(Default)]
pub(super) struct Session {
    /// Standard input that the container has not been given yet.
    input: Backlog<()>,
    is_input_closed: bool,
    size: Option<AttachSize>,
    signal: Option<String>,
    /// What the caller has not taken yet. The agent's window bounds it.
    events: VecDeque<AttachEvent>,
    /// The offset after the last output that has arrived.
    received: u64,
    /// The bytes of output in `events`.
    queued: u64,
    has_started: bool,
    is_incomplete: bool,
    /// `None` until the agent has opened the current stream.
    sent: Option<Sent>,
}

/// What the agent has, or has been sent on the current stream.
struct Sent {
    input: u64,
    is_input_closed: bool,
    size: Option<AttachSize>,
    acknowledged: u64,
}

impl Session {
    pub(super) fn disconnect(&mut self) {
        self.sent = None;
    }

    pub(super) fn is_open(&self) -> bool {
        self.sent.is_some()
    }

    pub(super) fn offsets(&self) -> AttachOffsets {
        AttachOffsets { input: self.input.end(), output: self.received }
    }

    /// Takes in a message of the agent. Returns the end if it was the last one.
    pub(super) fn receive(&mut self, body: attach_output::Body) -> Option<AttachEnd> {
        use attach_output::Body;
        match body {
            Body::Opened(offsets) => self.open(offsets),
            Body::Started(_) if self.has_started => {}
            Body::Started(_) => {
                self.has_started = true;
                self.push_event(AttachEvent::Started);
            }
            Body::Stdout(bytes) => self.push_event(AttachEvent::Stdout(bytes)),
            Body::Stderr(bytes) => self.push_event(AttachEvent::Stderr(bytes)),
            Body::Acknowledged(offset) => self.input.acknowledge(offset),
            Body::Incomplete(_) => self.is_incomplete = true,
            Body::ExitCode(exit_code) => {
                return Some(AttachEnd { exit_code, is_complete: !self.is_incomplete });
            }
        }
        None
    }

    fn open(&mut self, offsets: AttachOffsets) {
        // Another client has sent input meanwhile.
        if !(self.input.start()..=self.input.end()).contains(&offsets.input) {
            self.input = Backlog::at(offsets.input);
            self.is_incomplete = true;
        }
        self.received = offsets.output;
        self.sent = Some(Sent {
            input: offsets.input,
            is_input_closed: false,
            size: None,
            acknowledged: offsets.output,
        });
    }

    pub(super) fn push_event(&mut self, event: AttachEvent) {
        self.received += output_bytes(&event);
        self.queued += output_bytes(&event);
        self.events.push_back(event);
    }

    pub(super) fn has_event(&self) -> bool {
        !self.events.is_empty()
    }

    pub(super) fn take_event(&mut self) -> Option<AttachEvent> {
        let event = self.events.pop_front()?;
        self.queued -= output_bytes(&event);
        Some(event)
    }

    /// Hands over as many events as fit at once.
    pub(super) fn deliver(&mut self, events: &mpsc::Sender<AttachEvent>) {
        while let Ok(room) = events.try_reserve()
            && let Some(event) = self.take_event()
        {
            room.send(event);
        }
    }

    pub(super) fn wants_input(&self) -> bool {
        self.has_started && !self.is_input_closed && !self.input.is_full()
    }

    /// `None` is the end of the input.
    pub(super) fn push_input(&mut self, bytes: Option<Bytes>) {
        match bytes {
            Some(bytes) => self.input.push((), bytes),
            None => self.is_input_closed = true,
        }
    }

    pub(super) fn wants_control(&self) -> bool {
        self.signal.is_none()
    }

    pub(super) fn push_control(&mut self, control: AttachControl) {
        match control {
            AttachControl::Resize(size) => self.size = Some(size),
            AttachControl::Signal(name) => self.signal = Some(name),
        }
    }

    pub(super) fn has_request(&self) -> bool {
        self.next_request().is_some()
    }

    fn next_request(&self) -> Option<attach_input::Body> {
        use attach_input::Body;
        let sent = self.sent.as_ref()?;
        let consumed = self.received.saturating_sub(self.queued);
        let signal = self.signal.clone().map(Body::Signal);
        signal
            .or_else(|| self.size.filter(|_| self.size != sent.size).map(Body::Resize))
            .or_else(|| (consumed > sent.acknowledged).then_some(Body::Acknowledged(consumed)))
            .or_else(|| self.input.get(sent.input).map(|((), bytes)| Body::Stdin(bytes)))
            .or_else(|| (self.is_input_closed && !sent.is_input_closed).then_some(Body::StdinClosed(true)))
    }

    /// The next message for the agent, which then counts as sent.
    pub(super) fn take_request(&mut self) -> Option<attach_input::Body> {
        use attach_input::Body;
        let request = self.next_request()?;
        let sent = self.sent.as_mut()?;
        match &request {
            // A signal is never repeated, because twice may mean something else than once.
            Body::Signal(_) => self.signal = None,
            Body::Resize(size) => sent.size = Some(*size),
            Body::Acknowledged(offset) => sent.acknowledged = *offset,
            Body::Stdin(bytes) => sent.input += bytes.len() as u64,
            Body::StdinClosed(_) => sent.is_input_closed = true,
        }
        Some(request)
    }
}

fn output_bytes(event: &AttachEvent) -> u64 {
    match event {
        AttachEvent::Stdout(bytes) | AttachEvent::Stderr(bytes) => bytes.len() as u64,
        AttachEvent::Started | AttachEvent::Interrupted(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use attach_input::Body as Request;
    use attach_output::Body as Response;

    use super::*;

    fn requests(session: &mut Session) -> Vec<Request> {
        std::iter::from_fn(|| session.take_request()).collect()
    }

    fn started() -> Session {
        let mut session = Session::default();
        session.receive(Response::Opened(AttachOffsets::default()));
        assert!(!session.wants_input());
        session.receive(Response::Started(true));
        assert_eq!(session.take_event(), Some(AttachEvent::Started));
        session
    }

    #[test]
    fn a_new_stream_repeats_exactly_the_input_that_the_agent_lacks() {
        let mut session = started();
        let size = AttachSize { rows: 24, columns: 80 };
        session.push_control(AttachControl::Resize(size));
        session.push_control(AttachControl::Signal("SIGINT".to_owned()));
        session.push_input(Some("abc".into()));
        session.push_input(Some("def".into()));
        session.push_input(None);
        assert_eq!(requests(&mut session).len(), 5);

        session.disconnect();
        assert!(!session.has_request());
        session.receive(Response::Opened(AttachOffsets { input: 3, output: 0 }));
        session.receive(Response::Started(true));
        let repeated = [Request::Resize(size), Request::Stdin("def".into()), Request::StdinClosed(true)];
        assert_eq!(requests(&mut session), repeated);
        assert!(!session.has_event(), "the start is announced once");
        assert_eq!(
            session.receive(Response::ExitCode(0)),
            Some(AttachEnd { exit_code: 0, is_complete: true })
        );
    }

    #[test]
    fn output_is_acknowledged_when_the_caller_has_taken_it() {
        let mut session = started();
        session.receive(Response::Stdout("123".into()));
        session.receive(Response::Stderr("45".into()));
        assert_eq!((session.offsets().output, requests(&mut session)), (5, vec![]));
        session.take_event();
        assert_eq!(requests(&mut session), [Request::Acknowledged(3)]);
    }

    #[test]
    fn a_loss_is_remembered_until_the_end() {
        let mut session = started();
        session.receive(Response::Incomplete(true));
        session.disconnect();
        session.receive(Response::Opened(AttachOffsets::default()));
        assert_eq!(
            session.receive(Response::ExitCode(0)),
            Some(AttachEnd { exit_code: 0, is_complete: false })
        );
    }
}
