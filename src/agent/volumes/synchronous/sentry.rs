//! Watches all disks of the node at once, so that the worker of an idle one can sleep.

use std::collections::BTreeMap;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use quorate_base::Clock;
use quorate_base::sync::lock;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use tokio::sync::Notify;

use super::{kernel, room};
use crate::volumes::headroom;

/// How often the kernel's state is read. Suspended writes wait half of this on average.
pub(super) const POLL: Duration = Duration::from_millis(250);

/// What the sentry knows of one attached disk. It is watched until this is dropped.
#[derive(Debug)]
pub(super) struct Post {
    minor: u32,
    class_directory: PathBuf,
    inotify: Option<Arc<OwnedFd>>,
    watches: Vec<i32>,
    has_news: Notify,
    /// Whether a file has been renamed or unlinked, or has had its attributes changed.
    was_handled: AtomicBool,
    /// Whether another program has had a file open for writing. The agent and the kernel keep theirs open.
    was_written: AtomicBool,
}

impl Post {
    /// Ends when anything about the disk may have changed.
    pub(super) async fn news(&self) {
        self.has_news.notified().await;
    }

    pub(super) fn wake(&self) {
        self.has_news.notify_one();
    }

    pub(super) fn take_handled(&self) -> bool {
        self.was_handled.swap(false, Ordering::Relaxed)
    }

    pub(super) fn take_written(&self) -> bool {
        self.was_written.swap(false, Ordering::Relaxed)
    }
}

impl Drop for Post {
    fn drop(&mut self) {
        for watch in &self.watches {
            let _gone_with_its_file = self.inotify.as_ref().map(|fd| inotify::remove_watch(fd, *watch));
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Sentry {
    posts: Mutex<Vec<Weak<Post>>>,
    has_new_post: Notify,
    /// A user has few of these, so all disks share one.
    inotify: OnceLock<Option<Arc<OwnedFd>>>,
}

/// What the sentry last woke the workers for.
#[derive(Default)]
struct Seen {
    devices: BTreeMap<u32, Option<kernel::Status>>,
    free_bytes: BTreeMap<PathBuf, u64>,
}

impl Sentry {
    pub(super) fn post(&self, minor: u32, class_directory: &Path, files: &[PathBuf]) -> Arc<Post> {
        let open = || inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok().map(Arc::new);
        let inotify = self.inotify.get_or_init(open).clone();
        let events = WatchFlags::CLOSE_WRITE | WatchFlags::ATTRIB | WatchFlags::MOVE_SELF;
        let watch = |file: &PathBuf| inotify::add_watch(inotify.as_ref()?, file, events).ok();
        let watches: Vec<i32> = files.iter().filter_map(watch).collect();
        if watches.len() < files.len() {
            tracing::warn!(
                minor,
                "cannot watch the files of a disk, so only a comparison finds foreign writes"
            );
        }
        let post = Arc::new(Post {
            minor,
            class_directory: class_directory.to_owned(),
            inotify,
            watches,
            has_news: Notify::new(),
            was_handled: AtomicBool::new(false),
            was_written: AtomicBool::new(false),
        });
        lock(&self.posts).push(Arc::downgrade(&post));
        self.has_new_post.notify_one();
        post
    }

    /// Runs until cancelled.
    pub(super) async fn run(&self, clock: &Clock) {
        let mut seen = Seen::default();
        loop {
            if self.look(&mut seen) {
                clock.sleep(POLL).await;
            } else {
                self.has_new_post.notified().await;
            }
        }
    }

    /// Returns whether there is any disk.
    fn look(&self, seen: &mut Seen) -> bool {
        let posts: Vec<Arc<Post>> = {
            let mut posts = lock(&self.posts);
            posts.retain(|post| post.strong_count() > 0);
            posts.iter().filter_map(Weak::upgrade).collect()
        };
        if posts.is_empty() {
            return false;
        }
        self.read_events(&posts);
        let mut devices = kernel::all();
        let mut has_other_room = BTreeMap::new();
        for post in &posts {
            let status = devices.remove(&post.minor);
            let has_other_status = seen.devices.insert(post.minor, status) != Some(status);
            let directory = &post.class_directory;
            if *has_other_room.entry(directory).or_insert_with(|| seen.has_other_room(directory))
                || has_other_status
            {
                post.wake();
            }
        }
        true
    }

    fn read_events(&self, posts: &[Arc<Post>]) {
        let Some(Some(fd)) = self.inotify.get() else { return };
        let mut buffer = [MaybeUninit::uninit(); 1024];
        let mut events = inotify::Reader::new(fd, &mut buffer);
        while let Ok(event) = events.next() {
            for post in posts.iter().filter(|post| post.watches.contains(&event.wd())) {
                post.was_written.fetch_or(event.events().contains(ReadFlags::CLOSE_WRITE), Ordering::Relaxed);
                post.was_handled.store(true, Ordering::Relaxed);
                post.wake();
            }
        }
    }
}

impl Seen {
    fn has_other_room(&mut self, directory: &Path) -> bool {
        let Ok((free_bytes, _)) = headroom::space(directory) else { return false };
        let has_moved = |old: &u64| room::has_moved(*old, free_bytes, free_bytes);
        let is_news = self.free_bytes.get(directory).is_none_or(has_moved);
        if is_news {
            self.free_bytes.insert(directory.to_owned(), free_bytes);
        }
        is_news
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use super::*;

    #[test]
    fn a_writer_differs_from_a_reader_and_from_a_removal() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("data");
        let _own = File::create(&file).unwrap();
        let sentry = Sentry::default();
        let post = sentry.post(0, directory.path(), std::slice::from_ref(&file));
        let news = || {
            sentry.look(&mut Seen::default());
            [post.take_handled(), post.take_written()]
        };
        fs::read(&file).unwrap();
        assert_eq!(news(), [false, false]);
        fs::write(&file, "other").unwrap();
        assert_eq!(news(), [true, true]);
        fs::remove_file(&file).unwrap();
        assert_eq!(news(), [true, false]);
    }
}
