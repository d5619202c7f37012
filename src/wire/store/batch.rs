//! Log entries: a batch of commands each.

use prost::{Message, bytes::Bytes};
use quorate_model::{ClusterVersion, Revision, Term};
use quorate_state::{Command, CommandKind, Envelope, Halt};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    bad, command,
    pack::{moment, trace_in, trace_out},
    required, within,
};
use crate::generated::store as pb;

/// A payload format and the cluster version that introduced it.
type Format = (u32, ClusterVersion);

/// The formats that this binary reads. When adding one, keep writing the older ones for clusters whose version does not
/// allow it yet.
const FORMATS: [Format; 1] = [(1, ClusterVersion::V1)];

/// The maximum size of a log entry, which bounds the memory needed to decode it.
pub const MAX_ENTRY_BYTES: usize = 64 << 20;

/// The content of a log entry, in the newest format that a cluster of `version` allows.
#[must_use]
pub fn encode_batch(envelopes: &[Envelope], version: ClusterVersion) -> Bytes {
    let format = newest(&FORMATS, version);
    pb::Commands { envelopes: envelopes.iter().map(|e| seal(e, format)).collect() }.encode_to_vec().into()
}

fn newest(formats: &[Format], version: ClusterVersion) -> Format {
    let allowed = formats.iter().rev().find(|(_, since)| *since <= version);
    allowed.copied().unwrap_or(FORMATS[0])
}

/// Reads the content of the log entry at `at`.
///
/// # Errors
/// [`Halt::NeedsVersion`] for an unknown kind or format; [`Halt::Undecodable`] for malformed bytes.
pub fn decode_batch(bytes: &[u8], at: Revision) -> Result<Vec<Envelope>, Halt> {
    let place = || format!("log entry {at}");
    if bytes.len() > MAX_ENTRY_BYTES {
        let why = format!("{} bytes exceed the entry limit of {MAX_ENTRY_BYTES}", bytes.len());
        return Err(Halt::Undecodable { what: place(), why });
    }
    let commands = pb::Commands::decode(bytes)
        .map_err(|error| Halt::Undecodable { what: place(), why: error.to_string() })?;
    commands.envelopes.into_iter().map(|e| open(e, at).map_err(|halt| within(place, halt))).collect()
}

/// A hash of the command's kind and payload, which distinguishes requests that share an id.
#[must_use]
pub fn fingerprint(command: &Command) -> u64 {
    xxh3_64_with_seed(&command::encode(command), command.kind().number().into())
}

fn seal(envelope: &Envelope, (format, since): Format) -> pb::Envelope {
    let needs = envelope.command.needs().unwrap_or(since).max(since);
    pb::Envelope {
        kind: envelope.command.kind().number().into(),
        format,
        proposed_at_ms: envelope.proposed_at.as_millis(),
        fence: envelope.fence.map(|term| term.0),
        actor: Some((&envelope.actor).into()),
        request: envelope.request.as_ref().map(Into::into),
        payload: command::encode(&envelope.command).into(),
        trace: trace_out(envelope.trace),
        audit: envelope.audit.as_deref().cloned(),
        // Omitted for version 1, which every manager supports.
        needs: Some(needs).filter(|needs| *needs > ClusterVersion::V1).map_or(0, |v| v.0),
    }
}

fn open(value: pb::Envelope, at: Revision) -> Result<Envelope, Halt> {
    let kind = value.kind;
    let format = value.format;
    if kind == 0 || format == 0 {
        return Err(bad("command", "has no kind or no format"));
    }
    let needs = ClusterVersion(value.needs);
    let newest = ClusterVersion::NEWEST;
    let known = u16::try_from(kind).ok().and_then(CommandKind::from_number);
    let Some(known) = known.filter(|_| FORMATS.iter().any(|(known, _)| *known == format) && needs <= newest)
    else {
        return Err(Halt::NeedsVersion { index: at, kind, format, needs, known: newest });
    };
    Ok(Envelope {
        proposed_at: moment(value.proposed_at_ms),
        fence: value.fence.map(Term),
        actor: required("actor", value.actor)?.try_into()?,
        request: value.request.map(TryInto::try_into).transpose()?,
        trace: trace_in(&value.trace),
        audit: value.audit.map(Into::into),
        command: command::decode(known, &value.payload)
            .map_err(|halt| within(|| format!("{known:?}:"), halt))?,
    })
}

#[cfg(test)]
mod tests {
    use quorate_state::Actor;

    use super::*;

    #[test]
    fn a_format_is_written_once_the_whole_cluster_reads_it() {
        let formats = [(1, ClusterVersion(1)), (2, ClusterVersion(3)), (3, ClusterVersion(4))];
        for (version, format) in [(1, 1), (2, 1), (3, 2), (4, 3), (9, 3)] {
            assert_eq!(newest(&formats, ClusterVersion(version)).0, format, "in version {version}");
        }
    }

    #[test]
    fn an_entry_in_a_newer_format_says_which_version_it_needs() {
        let envelope = Envelope {
            proposed_at: moment(0),
            fence: None,
            actor: Actor::User("ops".into()),
            request: None,
            trace: None,
            audit: None,
            command: Command::MarkState,
        };
        assert_eq!(seal(&envelope, FORMATS[0]).needs, 0);
        let sealed = seal(&envelope, (2, ClusterVersion(3)));
        assert_eq!((sealed.format, sealed.needs), (2, 3));
    }
}
