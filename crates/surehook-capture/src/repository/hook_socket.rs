//! The hook socket: a datagram socket through which an imported repository's hook notifies the server of a push.
//!
//! A notification contains only a repository id, gets no response and may be lost, because the periodic scan finds the
//! same changes. So the hook never blocks, and a sender can do no more than trigger a scan.
//!
//! A hook that wrote the events itself would give every pusher the database's password, and would make pushes depend on
//! the database.

use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::process::geteuid;
use surehook_core::files::if_exists;
use uuid::Uuid;

/// `sun_path` holds 108 bytes, including the terminating NUL.
const PATH_BYTES_MAX: usize = 107;
/// How long a notification waits for space in a busy server's queue.
const SEND_WAIT_MAX: Duration = Duration::from_millis(200);
const SEND_RETRY_DELAY: Duration = Duration::from_millis(10);

/// The path of a storage's hook socket. Hooks contain this path, so it must not change across restarts.
///
/// Repository owners must be able to reach it. Root's socket is in `/run`, because other users cannot enter the data
/// directory. Any other user can import only their own repositories, so their socket stays private.
pub fn socket_path(storage_root: &Path, storage_id: Uuid) -> PathBuf {
    let name = format!("{}.bell", storage_id.simple());
    if geteuid().is_root() {
        return Path::new("/run/surehook").join(name);
    }
    let beside = storage_root.with_file_name("doorbell");
    // Leaves room for the suffix of the temporary name.
    if beside.as_os_str().as_bytes().len() + 12 <= PATH_BYTES_MAX {
        return beside;
    }
    PathBuf::from(format!("/tmp/surehook-{}", geteuid().as_raw())).join(name)
}

/// A bound hook socket. Dropping it removes the socket file.
#[derive(Debug)]
pub struct HookSocket {
    socket: UnixDatagram,
    path: PathBuf,
    inode: u64,
}

impl HookSocket {
    /// Binds the socket, replacing any that an earlier process left.
    pub fn bind(path: &Path) -> io::Result<Self> {
        let shared = geteuid().is_root();
        if let Some(directory) = path.parent() {
            prepare_directory(directory, shared)?;
            if shared {
                remove_stale_sockets(directory);
            }
        }
        // Bind under a temporary name, so that the socket appears with its final permissions.
        let mut fresh = path.as_os_str().to_owned();
        fresh.push(format!(".{}", std::process::id()));
        let fresh = PathBuf::from(fresh);
        if_exists(std::fs::remove_file(&fresh))?;
        let socket = UnixDatagram::bind(&fresh)?;
        let mode = if shared { 0o666 } else { 0o600 };
        std::fs::set_permissions(&fresh, std::fs::Permissions::from_mode(mode))?;
        socket.set_nonblocking(true)?;
        let inode = std::fs::symlink_metadata(&fresh)?.ino();
        std::fs::rename(&fresh, path)?;
        Ok(Self { socket, path: path.to_owned(), inode })
    }

    /// A non-blocking handle to the socket.
    pub fn socket(&self) -> io::Result<UnixDatagram> {
        self.socket.try_clone()
    }
}

impl Drop for HookSocket {
    fn drop(&mut self) {
        // Another server may have replaced the socket.
        if std::fs::symlink_metadata(&self.path).is_ok_and(|file| file.ino() == self.inode) {
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

/// Notifies the server that a repository's refs have changed. Fails within 200 ms if no server is listening or its
/// queue is full.
pub fn notify(socket: &Path, repository_id: Uuid) -> io::Result<()> {
    let sender = UnixDatagram::unbound()?;
    sender.set_nonblocking(true)?;
    let text = repository_id.to_string();
    let end = Instant::now() + SEND_WAIT_MAX;
    loop {
        match sender.send_to(text.as_bytes(), socket) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock && Instant::now() < end => {
                std::thread::sleep(SEND_RETRY_DELAY);
            }
            outcome => return outcome.map(drop),
        }
    }
}

/// Parses a notification into a repository id.
pub fn parse_notification(bytes: &[u8]) -> Option<Uuid> {
    Uuid::parse_str(std::str::from_utf8(bytes).ok()?.trim_end()).ok()
}

/// Creates the socket's directory if needed, and checks that other users cannot write to it.
fn prepare_directory(directory: &Path, shared: bool) -> io::Result<()> {
    if !directory.exists() {
        let mode = if shared { 0o755 } else { 0o700 };
        match std::fs::DirBuilder::new().mode(mode).create(directory) {
            // Override the umask.
            Ok(()) => std::fs::set_permissions(directory, std::fs::Permissions::from_mode(mode))?,
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
    }
    let found = std::fs::symlink_metadata(directory)?;
    let writable_by_all = found.mode() & 0o002 != 0;
    if found.is_dir() && (!directory.starts_with("/tmp") || found.uid() == geteuid().as_raw()) && !writable_by_all {
        return Ok(());
    }
    Err(io::Error::other(format!("{} must be a directory that other users cannot write to", directory.display())))
}

/// Removes the sockets of killed servers, which may never restart. Failures are harmless.
fn remove_stale_sockets(directory: &Path) {
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.extension().is_some_and(|extension| extension == "bell") {
            let listened_to = UnixDatagram::unbound().and_then(|caller| caller.connect(&path));
            if listened_to.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
                let _ = std::fs::remove_file(&path);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notifications_arrive_and_never_block() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("bell");
        let id = Uuid::from_u128(7);
        assert!(notify(&path, id).is_err());
        let first = HookSocket::bind(&path).unwrap();
        let bound = HookSocket::bind(&path).unwrap();
        drop(first);
        notify(&path, id).unwrap();
        let mut bytes = [0; 64];
        let read = bound.socket().unwrap().recv(&mut bytes).unwrap();
        assert_eq!(parse_notification(&bytes[..read]), Some(id));
        // Without a reader the queue fills up, but the sender does not block.
        let full = (0..100_000).find_map(|_| notify(&path, id).err()).expect("the queue has an end");
        assert_eq!(full.kind(), io::ErrorKind::WouldBlock);
        drop(bound);
        assert!(!path.exists());
        for nonsense in [&b""[..], b"x", &[0xff; 36], &[b'0'; 64]] {
            assert_eq!(parse_notification(nonsense), None);
        }
    }

    #[test]
    fn the_path_fits_into_a_socket_address() {
        let deep = Path::new("/").join("d".repeat(200)).join("repositories");
        for root in [Path::new("/srv/surehook/repositories"), &deep] {
            assert!(socket_path(root, Uuid::from_u128(1)).as_os_str().len() + 12 <= PATH_BYTES_MAX);
        }
    }
}
