//! Tells a process that waits for its target from one that is short of processor time.

use std::fs;
use std::time::Duration;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// Returns once the process has slept for about `limit` in all.
///
/// restic begins by deriving a key, which takes half a second on an idle machine and many seconds on a busy one. That
/// time says nothing about the target.
pub(super) async fn exceeds(pid: u32, limit: Duration) {
    let mut waited = Duration::ZERO;
    while waited < limit {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        if !is_runnable(pid) {
            waited += SAMPLE_INTERVAL;
        }
    }
}

/// Whether a thread of the process runs, or waits for a processor.
fn is_runnable(pid: u32) -> bool {
    let Ok(threads) = fs::read_dir(format!("/proc/{pid}/task")) else { return false };
    threads.flatten().any(|thread| {
        let status = fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        // The state follows the name, which may itself contain parentheses.
        status.rsplit_once(") ").is_some_and(|(_, fields)| fields.starts_with('R'))
    })
}

#[cfg(test)]
mod tests {
    use tokio::process::Command;
    use tokio::time::timeout;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(15);

    #[tokio::test(start_paused = true)]
    async fn only_a_sleeping_process_uses_up_its_time() {
        // The thread that takes the samples is always running.
        assert!(timeout(10 * LIMIT, exceeds(std::process::id(), LIMIT)).await.is_err());

        let mut sleeper = Command::new("sleep").arg("600").kill_on_drop(true).spawn().unwrap();
        exceeds(sleeper.id().unwrap(), LIMIT).await;
        assert_eq!(sleeper.try_wait().unwrap(), None);
    }
}
