//! Golden files: what a release wrote must always decode, produce the same state and re-encode to the same commands.
//! `raft-tests/golden` has a directory per release, whose file names must not change, and a README on generating them.

#[cfg(test)]
mod tests {
    use std::{
        collections::BTreeSet,
        fmt::Write as _,
        fs,
        path::{Path, PathBuf},
    };

    use crate::common::{
        bytes::encoded,
        story::{ending, story},
    };
    use prost::Message;
    use quorate_model::{ClusterVersion, Revision, Term};
    use quorate_state::{Builder, CommandKind, Position, Record, State, apply};
    use quorate_wire::store::{decode_batch, decode_record, digest, encode_batch};

    const RELEASE: &str = env!("CARGO_PKG_VERSION");
    const LOG: &str = "log.hex";
    const SNAPSHOT: &str = "image.hex";
    /// The last section of a snapshot file: the state digest.
    const DIGEST: &str = "digest";

    /// One log entry or snapshot record in a file.
    #[derive(Debug, PartialEq, Eq)]
    struct Section {
        title: String,
        bytes: Vec<u8>,
    }

    fn golden() -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../raft-tests/golden")
    }

    /// Whether to regenerate this release's files.
    fn writes() -> bool {
        std::env::var_os("QUORATE_GOLDEN").is_some_and(|value| value == "write")
    }

    /// The directories of all releases, except one that is being regenerated.
    fn releases() -> Vec<PathBuf> {
        let entries = fs::read_dir(golden()).unwrap().map(|entry| entry.unwrap().path());
        let whole = |path: &PathBuf| path.is_dir() && !(writes() && path.ends_with(RELEASE));
        let mut releases: Vec<PathBuf> = entries.filter(whole).collect();
        releases.sort();
        releases
    }

    /// Parses sections: a title after `##`, then hexadecimal digits. Other lines starting with `#` are comments.
    fn read(path: &Path) -> Vec<Section> {
        let text = fs::read_to_string(path).unwrap_or_else(|e| {
            panic!(
                "{}: {e}\nEvery release has its golden bytes: see raft-tests/golden/README.md.",
                path.display()
            )
        });
        let mut sections: Vec<Section> = Vec::new();
        for line in text.lines() {
            if let Some(title) = line.strip_prefix("## ") {
                sections.push(Section { title: title.to_owned(), bytes: Vec::new() });
            } else if !line.starts_with('#') {
                let digits: String = line.split_whitespace().collect();
                sections.last_mut().unwrap().bytes.extend(hex::decode(digits).unwrap());
            }
        }
        sections
    }

    fn write(path: &Path, about: &str, sections: &[Section]) {
        let mut text = format!("# {about} of quorate {RELEASE}. Written by a test, never by hand.\n");
        for Section { title, bytes } in sections {
            writeln!(text, "## {title}").unwrap();
            for line in bytes.chunks(32) {
                let groups: Vec<String> = line.chunks(4).map(hex::encode).collect();
                writeln!(text, "{}", groups.join(" ")).unwrap();
            }
        }
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    /// Each command of the story in a log entry of its own.
    fn log() -> Vec<Section> {
        let section = |(at, envelope)| {
            let batch: [quorate_state::Envelope; 1] = [envelope];
            let kind = batch[0].command.kind();
            let title = format!("{} {kind:?} (kind {})", at + 1, kind.number());
            Section { title, bytes: encode_batch(&batch, ClusterVersion::NEWEST).to_vec() }
        };
        story().into_iter().enumerate().map(section).collect()
    }

    fn kind(record: &Record) -> &'static str {
        match record {
            Record::Meta(_) => "meta",
            Record::Manager(_) => "manager",
            Record::Node(_) => "node",
            Record::Job(_) => "job",
            Record::Task(_) => "task",
            Record::Request(_) => "request",
            Record::Resource(_) => "resource",
        }
    }

    fn snapshot(state: &State) -> Vec<Section> {
        let records = state.records().enumerate();
        let section = |(at, record): (usize, Record)| Section {
            title: format!("{} {}", at + 1, kind(&record)),
            bytes: encoded(&record),
        };
        let digest = Section { title: DIGEST.to_owned(), bytes: digest(state).to_be_bytes().to_vec() };
        records.map(section).chain([digest]).collect()
    }

    /// A `quorate.store.v1.Commands` without the envelopes' `needs`, which later releases do not reproduce.
    #[derive(Clone, PartialEq, Message)]
    struct Entry {
        #[prost(message, repeated, tag = "1")]
        envelopes: Vec<EnvelopeFields>,
    }

    #[derive(Clone, PartialEq, Message)]
    struct EnvelopeFields {
        #[prost(uint32, tag = "1")]
        kind: u32,
        #[prost(uint32, tag = "2")]
        format: u32,
        #[prost(uint64, tag = "3")]
        proposed_at_ms: u64,
        #[prost(uint64, optional, tag = "4")]
        fence: Option<u64>,
        #[prost(bytes, optional, tag = "5")]
        actor: Option<Vec<u8>>,
        #[prost(bytes, optional, tag = "6")]
        request: Option<Vec<u8>>,
        #[prost(bytes, tag = "7")]
        payload: Vec<u8>,
        #[prost(bytes, tag = "8")]
        trace: Vec<u8>,
        #[prost(bytes, optional, tag = "10")]
        audit: Option<Vec<u8>>,
    }

    fn without_needs(section: &Section) -> Section {
        let entry = Entry::decode(section.bytes.as_slice()).unwrap();
        Section { title: section.title.clone(), bytes: entry.encode_to_vec() }
    }

    /// Fails at the first section that differs, and explains the consequences.
    fn compare(release: &str, file: &str, stored: &[Section], now: &[Section]) {
        let broken = |what: &str| -> ! {
            panic!(
                "raft-tests/golden/{release}/{file}: {what}.\n\
             If quorate {release} is released: managers of two versions would not understand each other's log and snapshots, \
             or hold different states. Leave the format as it was, and add a field, a kind of command or a format beside \
             it that begins with a newer cluster version (Command::needs).\n\
             If it is not released yet: QUORATE_GOLDEN=write cargo nextest run -p quorate-wire golden"
            )
        };
        for (stored, now) in stored.iter().zip(now) {
            if stored != now {
                broken(&format!(
                    "{:?} is {:02x?} now, as {:?}, and was {:02x?}",
                    stored.title, now.bytes, now.title, stored.bytes
                ));
            }
        }
        if stored.len() != now.len() {
            broken(&format!("it has {} parts, and there are {} now", stored.len(), now.len()));
        }
    }

    #[test]
    fn this_release_writes_every_command_and_the_snapshot_as_its_golden_bytes_say() {
        let log = log();
        let snapshot = snapshot(&ending());
        let directory = golden().join(RELEASE);
        if writes() {
            write(&directory.join(LOG), "The log of a small cluster, an entry for each command", &log);
            write(&directory.join(SNAPSHOT), "The state after that log, and its digest", &snapshot);
        }
        compare(RELEASE, LOG, &read(&directory.join(LOG)), &log);
        compare(RELEASE, SNAPSHOT, &read(&directory.join(SNAPSHOT)), &snapshot);
        let kinds: BTreeSet<CommandKind> = story().iter().map(|envelope| envelope.command.kind()).collect();
        assert_eq!(kinds, CommandKind::ALL.into_iter().collect(), "the story has a command of every kind");
        let records: BTreeSet<&str> = ending().records().map(|record| kind(&record)).collect();
        assert_eq!(records.len(), 7, "the story leaves a record of every kind: {records:?}");
    }

    #[test]
    fn the_log_and_the_snapshot_of_every_release_still_give_the_state_of_then() {
        for directory in releases() {
            let release = directory.file_name().unwrap().to_str().unwrap();
            let log = read(&directory.join(LOG));
            let stored = read(&directory.join(SNAPSHOT));
            let mut state = State::new();
            let mut written = Vec::new();
            for (section, index) in log.iter().zip(1..) {
                let at = Position { term: Term(2), index: Revision(index) };
                let batch = decode_batch(&section.bytes, at.index)
                    .unwrap_or_else(|halt| panic!("{release}/{LOG}, {:?}: {halt}", section.title));
                let bytes = encode_batch(&batch, state.settings().version).to_vec();
                written.push(without_needs(&Section { title: section.title.clone(), bytes }));
                for envelope in &batch {
                    apply(&mut state, at, envelope).outcome.unwrap();
                }
            }
            compare(release, LOG, &Vec::from_iter(log.iter().map(without_needs)), &written);
            compare(release, SNAPSHOT, &stored, &snapshot(&state));

            let mut restored = Builder::default();
            for section in stored.iter().filter(|section| section.title != DIGEST) {
                let record = decode_record(&section.bytes);
                let record =
                    record.unwrap_or_else(|halt| panic!("{release}/{SNAPSHOT}, {:?}: {halt}", section.title));
                restored.push(record).unwrap();
            }
            compare(release, SNAPSHOT, &stored, &snapshot(&restored.finish().unwrap()));
        }
    }
}
