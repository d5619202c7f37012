//! Creates sockets in a container's network namespace.

use std::fs::File;
use std::io;

use nix::sched::{CloneFlags, setns};

/// Runs `work` in a network namespace. The sockets that it creates stay in that one.
pub(crate) async fn run_in<T: Send + 'static>(namespace: File, work: fn() -> io::Result<T>) -> io::Result<T> {
    let (sender, result) = tokio::sync::oneshot::channel();
    // The thread stays in the namespace, so it must not be reused.
    quorate_base::tasks::spawn_thread("netns", move || {
        let entered = setns(namespace, CloneFlags::CLONE_NEWNET).map_err(io::Error::from);
        drop(sender.send(entered.and_then(|()| work())));
    })?;
    result.await.map_err(io::Error::other)?
}
