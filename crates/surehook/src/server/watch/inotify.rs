//! Reports changes to sets of directories through inotify. Its users also poll, so a failure only adds delay.

use std::collections::HashMap;
use std::io;
use std::mem::MaybeUninit;
use std::path::Path;
use std::sync::Once;

use parking_lot::Mutex;
use rustix::fs::inotify::{self, CreateFlags, Event, ReadFlags, WatchFlags};
use rustix::io::Errno;
use tokio::net::unix::pipe::Receiver;
use uuid::Uuid;

const BUFFER_BYTES: usize = 16 * 1024;

/// Watches directories, each on behalf of a repository or a watch.
pub(super) struct Notifier {
    /// Tokio's pipe type can wait on any readable descriptor, and needs no unsafe code.
    queue: io::Result<Receiver>,
    /// The owner of each watch descriptor.
    owners: Mutex<HashMap<i32, Uuid>>,
    is_relevant: fn(&Event<'_>) -> bool,
    warning: Once,
}

impl Notifier {
    pub(super) fn new(is_relevant: fn(&Event<'_>) -> bool) -> Self {
        let queue = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).map_err(io::Error::from);
        Self {
            queue: queue.and_then(Receiver::from_owned_fd_unchecked),
            owners: Mutex::default(),
            is_relevant,
            warning: Once::new(),
        }
    }

    /// Watches for entries that are added to or removed from a directory. Idempotent.
    pub(super) fn add(&self, directory: &Path, owner: Uuid) {
        let flags = WatchFlags::CREATE | WatchFlags::DELETE | WatchFlags::MOVE | WatchFlags::ONLYDIR;
        let mut owners = self.owners.lock();
        match self.queue.as_ref().map(|queue| inotify::add_watch(queue, directory, flags)) {
            Ok(Ok(descriptor)) => owners.extend([(descriptor, owner)]),
            Ok(Err(Errno::NOENT | Errno::NOTDIR | Errno::ACCESS)) => {}
            Ok(Err(error)) => self.warn(&error.into()),
            Err(error) => self.warn(error),
        }
    }

    /// Stops watching the directories of all other owners.
    pub(super) fn retain(&self, keep: impl Fn(&Uuid) -> bool) {
        let Ok(queue) = &self.queue else { return };
        for (descriptor, _) in self.owners.lock().extract_if(|_, owner| !keep(owner)) {
            // This fails if the directory is already gone.
            let _ = inotify::remove_watch(queue, descriptor);
        }
    }

    /// Waits for changes and returns their owners. Safe to cancel.
    pub(super) async fn changed(&self) -> Vec<Uuid> {
        while let Ok(queue) = &self.queue {
            match queue.readable().await.and_then(|()| queue.try_io(|| self.read(queue))) {
                Ok(owners) if owners.is_empty() => {}
                Ok(owners) => return owners,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => {
                    self.warn(&error);
                    break;
                }
            }
        }
        std::future::pending().await
    }

    fn read(&self, queue: &Receiver) -> io::Result<Vec<Uuid>> {
        let mut buffer = [MaybeUninit::uninit(); BUFFER_BYTES];
        let mut reader = inotify::Reader::new(queue, &mut buffer);
        let mut owners = self.owners.lock();
        let mut changed = Vec::new();
        loop {
            let event = reader.next()?;
            if event.events().contains(ReadFlags::QUEUE_OVERFLOW) {
                changed.extend(owners.values().copied());
            } else if event.events().contains(ReadFlags::IGNORED) {
                owners.remove(&event.wd());
            } else if (self.is_relevant)(&event) {
                changed.extend(owners.get(&event.wd()).copied());
            }
            if reader.is_buffer_empty() {
                return Ok(changed);
            }
        }
    }

    fn warn(&self, error: &io::Error) {
        self.warning.call_once(|| {
            tracing::warn!(
                %error,
                "cannot use inotify, so some webhooks wait for the periodic scan; raise fs.inotify.max_user_watches \
                 and fs.inotify.max_user_instances, then restart"
            );
        });
    }
}
