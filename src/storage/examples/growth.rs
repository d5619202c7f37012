//! Prints what the log takes of disk and memory while much more goes through it than it holds:
//! `cargo run --release -p quorate-storage --example growth -- [GB to write] [MB that stay] [bytes of an entry]`.
//!
//! Entries are appended in groups of 64 KiB and the oldest are purged, as consensus does behind its snapshots. The store may
//! take a few times what it holds; what counts is that the curve ends.

use std::collections::VecDeque;
use std::env;
use std::error::Error;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use bytes::Bytes;
use quorate_base::{Clock, Rng};
use quorate_storage::{LogOptions, Storage};

const GROUP: usize = 64 << 10;
/// Purges are as rare as snapshots.
const PURGES: u64 = 8;

/// Bytes that the files of a directory take of the disk.
fn taken(dir: &Path) -> std::io::Result<u64> {
    let mut sum = 0;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let about = entry.metadata()?;
        sum += if about.is_dir() { taken(&entry.path())? } else { about.blocks() * 512 };
    }
    Ok(sum)
}

/// Bytes of memory that this process has.
fn resident() -> std::io::Result<u64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|text| text.trim().trim_end_matches(" kB").parse::<u64>().ok());
    Ok(kib.unwrap_or(0) << 10)
}

fn argument(n: usize, default: u64) -> Result<u64, Box<dyn Error>> {
    Ok(env::args().nth(n).map(|text| text.parse()).transpose()?.unwrap_or(default))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let total = argument(1, 10)? << 30;
    let live = argument(2, 200)? << 20;
    let size = argument(3, 256)? as usize;
    let dir = tempfile::tempdir_in(".")?;
    let clock = Clock::system();
    let opened = Storage::open(dir.path(), "growth", LogOptions::default(), &mut Rng::seeded(1))?;
    let log = opened.storage.log.clone();
    // What covers all that will be purged.
    let id = quorate_storage::SnapshotId { index: u64::MAX >> 1, term: 1 };
    opened.storage.snapshots.write(id, Bytes::new(), |_| Ok(())).await?;
    let mut rng = Rng::seeded(2);
    let noise: Vec<u8> = (0..GROUP + size).map(|_| rng.next_u64() as u8).collect();
    let noise = Bytes::from(noise);
    println!("{:>9} {:>9} {:>9} {:>9} {:>7}", "written", "held", "on disk", "memory", "MiB/s");
    let mut next = 0;
    let mut written = 0_u64;
    let mut held = 0_u64;
    let mut observer = 0_u64;
    let mut groups = VecDeque::new();
    let mut purged = 0_u64;
    let mut since = clock.monotonic();
    while written < total {
        let at = rng.below(size as u64) as usize;
        let entries: Vec<Bytes> =
            (0..(GROUP / size).max(1)).map(|i| noise.slice(at + i * size..at + (i + 1) * size)).collect();
        let count = entries.len() as u64;
        let bytes = (entries.len() * size) as u64;
        let (done, flushed) = tokio::sync::oneshot::channel();
        log.append(next, entries, Box::new(move |result| drop(done.send(result.map(drop))))).await?;
        flushed.await??;
        next += count;
        written += bytes;
        held += bytes;
        purged += bytes;
        groups.push_back((next, bytes));
        if held > live && purged > live / PURGES {
            let mut start = 0;
            while let Some((end, bytes)) = groups.pop_front_if(|_| held > live) {
                start = end;
                held -= bytes;
            }
            let _proof = log.purge(start, Bytes::from_static(b"mark")).await?;
            purged = 0;
        }
        if written - observer >= total / 20 || written >= total {
            let took = clock.monotonic().since(since).as_secs_f64();
            println!(
                "{:>6.2} GB {:>6} MB {:>6} MB {:>6} MB {:>7.0}",
                written as f64 / f64::from(1 << 30),
                held >> 20,
                taken(dir.path())? >> 20,
                resident()? >> 20,
                (written - observer) as f64 / f64::from(1 << 20) / took
            );
            observer = written;
            since = clock.monotonic();
        }
    }
    opened.storage.close().await;
    let start = clock.monotonic();
    let again = Storage::open(dir.path(), "growth", LogOptions::default(), &mut Rng::seeded(1))?;
    let bounds = again.storage.log.bounds();
    let took = clock.monotonic().since(start).as_secs_f64();
    println!("opened again in {took:.2} s: entries {} to {}", bounds.start, bounds.end);
    again.storage.close().await;
    Ok(())
}
