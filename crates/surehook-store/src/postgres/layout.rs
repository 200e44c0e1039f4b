//! The embedded server's files and their ownership.
//!
//! ```text
//! <data>/                     0700; if root owns it, 0710 with the group of the account that runs the server
//! <data>/postgres/            the cluster, owned by that account
//! <data>/postgres.new-…/      a cluster being initialized
//! <data>/postgres.lock        held by the supervisor
//! <data>/postgres.users       share-locked by every process that uses the server
//! <data>/postgres.socket      names the directory of the socket
//! <data>/postgres.log(.old)   the server's log
//! <data>/surehook-…/          the socket's directory; in /run or /tmp if <data> cannot hold a socket
//! ```
//!
//! Root writes beside the cluster, not inside it, and does not follow links, so that the server's account cannot
//! redirect those writes.

use std::{
    ffi::{OsStr, OsString},
    fs::{DirBuilder, File, OpenOptions, Permissions},
    io::{self, Write as _},
    os::unix::{
        ffi::{OsStrExt as _, OsStringExt as _},
        fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, chown, lchown},
        net::UnixListener,
    },
    path::{Path, PathBuf},
};

use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::{
    EmbeddedError,
    account::{self, Account},
    data_directory,
};

const LOG_BYTES_MAX: u64 = 10 << 20;
const SOCKET_PREFIX: &str = "surehook-";

/// The paths in one data directory, and the account that runs its server.
#[derive(Clone, Debug)]
pub(super) struct Layout {
    data: PathBuf,
    account: Option<Account>,
}

impl Layout {
    /// Creates the data directory if needed, and checks that the server can reach it.
    pub(super) fn prepare(data: &Path) -> Result<Self, EmbeddedError> {
        let absolute = std::path::absolute(data).map_err(EmbeddedError::file("find", data))?;
        data_directory::create_for_account(&absolute)
            .map_err(EmbeddedError::file("create the data directory", &absolute))?;
        let account = account::choose(&absolute, &absolute.join("postgres"))?;
        if !absolute.is_dir() {
            make_data(&absolute, account.as_ref())?;
        }
        // Resolve links, so that all processes agree on the path.
        let data = absolute.canonicalize().map_err(EmbeddedError::file("find", &absolute))?;
        if let Some(account) = &account {
            account.check_access(&data)?;
        }
        Ok(Self { data, account })
    }

    pub(super) fn data(&self) -> &Path {
        &self.data
    }

    pub(super) fn account(&self) -> Option<&Account> {
        self.account.as_ref()
    }

    /// The cluster's directory. It exists only once it is fully initialized.
    pub(super) fn cluster(&self) -> PathBuf {
        self.data.join("postgres")
    }

    pub(super) fn log(&self) -> PathBuf {
        self.data.join("postgres.log")
    }

    pub(super) fn lock_files(&self) -> [PathBuf; 2] {
        [self.data.join("postgres.lock"), self.data.join("postgres.users")]
    }

    /// Opens a file for appending, creating it if needed.
    pub(super) fn open(&self, path: &Path) -> Result<File, EmbeddedError> {
        let mut options = OpenOptions::new();
        options.create(true).append(true).read(true).mode(0o600).custom_flags(no_follow());
        let file = options.open(path).map_err(EmbeddedError::file("open", path))?;
        if let (Some(account), true) = (&self.account, self.account_owns_data()) {
            // Files that root creates must stay usable by the directory's owner.
            let owner = file.metadata().map_err(EmbeddedError::file("inspect", path))?.uid();
            if owner == 0 {
                std::os::unix::fs::fchown(&file, Some(account.user), Some(account.group))
                    .map_err(EmbeddedError::file("change the owner of", path))?;
            }
        }
        Ok(file)
    }

    fn account_owns_data(&self) -> bool {
        let owner = std::fs::metadata(&self.data).map(|found| found.uid());
        owner.ok() == self.account.as_ref().map(|account| account.user)
    }

    /// Opens the log, rotating it if it is large.
    pub(super) fn open_log(&self) -> Result<File, EmbeddedError> {
        let path = self.log();
        let file = self.open(&path)?;
        if file.metadata().map_err(EmbeddedError::file("read", &path))?.len() <= LOG_BYTES_MAX {
            return Ok(file);
        }
        std::fs::rename(&path, path.with_extension("log.old")).map_err(EmbeddedError::file("rotate", &path))?;
        self.open(&path)
    }

    /// Creates an empty directory for initdb, and removes those of earlier attempts.
    pub(super) fn new_cluster(&self) -> Result<PathBuf, EmbeddedError> {
        let prefix = "postgres.new-";
        let entries = std::fs::read_dir(&self.data).map_err(EmbeddedError::file("read", &self.data))?;
        for entry in entries.flatten().filter(|entry| entry.file_name().as_bytes().starts_with(prefix.as_bytes())) {
            std::fs::remove_dir_all(entry.path()).map_err(EmbeddedError::file("remove", entry.path()))?;
        }
        self.private_directory(prefix, &self.data)
    }

    /// Appends to an existing file and syncs it.
    pub(super) fn append(&self, path: &Path, text: &str) -> Result<(), EmbeddedError> {
        let append = || {
            let mut file = OpenOptions::new().append(true).custom_flags(no_follow()).open(path)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()
        };
        append().map_err(EmbeddedError::file("write", path))
    }

    /// Moves an initialized cluster into place.
    pub(super) fn install_cluster(&self, made: &Path) -> Result<(), EmbeddedError> {
        std::fs::rename(made, self.cluster()).map_err(EmbeddedError::file("rename", made))?;
        let synced = File::open(&self.data).and_then(|directory| directory.sync_all());
        synced.map_err(EmbeddedError::file("write", &self.data))
    }

    /// Makes the directories of the cluster and the socket private again. Kubernetes makes everything on a volume with
    /// an `fsGroup` group-writable at each mount. PostgreSQL would refuse the cluster, and [`Self::socket`] would
    /// choose a directory that the running processes do not know.
    pub(super) fn restore_modes(&self) {
        let is_inside = |socket: &PathBuf| socket.parent() == Some(self.data.as_path()) && has_socket_prefix(socket);
        if let Some(socket) = self.recorded_socket().filter(is_inside) {
            // After a failure, another directory is used.
            let _ = make_private(&socket, 0o700);
        }
        // After a failure, PostgreSQL reports the mode. It lets the group read, as a backup's account may need to.
        let _ = make_private(&self.cluster(), 0o750);
    }

    /// The socket's directory. Reuses the recorded one if it is still private, so that other processes' URLs stay
    /// valid.
    pub(super) fn socket(&self) -> Result<PathBuf, EmbeddedError> {
        if let Some(recorded) = self.recorded_socket()
            && self.is_private(&recorded)
        {
            return Ok(recorded);
        }
        let directory = self.private_directory(SOCKET_PREFIX, self.socket_parent())?;
        self.record_socket(&directory)?;
        Ok(directory)
    }

    /// Prefers the data directory, because a sandboxed service has a private /tmp and cannot write to /run.
    fn socket_parent(&self) -> &Path {
        if can_hold_socket(&self.data) {
            &self.data
        } else if self.account.is_some() && Path::new("/run").is_dir() {
            Path::new("/run")
        } else {
            Path::new("/tmp")
        }
    }

    /// The socket's directory as it was last recorded, unless the record was copied from another data directory.
    pub(super) fn recorded_socket(&self) -> Option<PathBuf> {
        let bytes = std::fs::read(self.data.join("postgres.socket")).ok()?;
        let path = PathBuf::from(OsString::from_vec(bytes.strip_suffix(b"\n")?.to_vec()));
        (path.is_absolute() && !self.is_foreign(&path)).then_some(path)
    }

    /// Whether a socket's directory is in another data directory, or is locked by the server of another cluster.
    fn is_foreign(&self, socket: &Path) -> bool {
        let parent = socket.parent().unwrap_or(socket);
        let is_shared = parent == Path::new("/run") || parent == Path::new("/tmp");
        if has_socket_prefix(socket) && !is_shared && are_distinct(parent, &self.data) {
            return true;
        }
        let lock = std::fs::read(socket.join(".s.PGSQL.5432.lock")).unwrap_or_default();
        let cluster = lock.split(|byte| *byte == b'\n').nth(1);
        cluster.is_some_and(|cluster| are_distinct(Path::new(OsStr::from_bytes(cluster)), &self.cluster()))
    }

    /// Whether one process has locked both the socket and the cluster. The server of a cluster that was moved away, to
    /// make room for a restored one, still has the socket.
    pub(super) fn has_one_server_for(&self, socket: &Path) -> bool {
        let holder = |lock: PathBuf| Some(std::fs::read(lock).ok()?.split(|byte| *byte == b'\n').next()?.to_vec());
        let of_cluster = holder(self.cluster().join("postmaster.pid"));
        of_cluster.is_some() && of_cluster == holder(socket.join(".s.PGSQL.5432.lock"))
    }

    /// Records the socket's directory atomically.
    pub(super) fn record_socket(&self, directory: &Path) -> Result<(), EmbeddedError> {
        let path = self.data.join("postgres.socket");
        let write = || {
            let mut file = tempfile::Builder::new().prefix("postgres.socket-").tempfile_in(&self.data)?;
            file.write_all(directory.as_os_str().as_bytes())?;
            file.write_all(b"\n")?;
            if let (Some(account), true) = (&self.account, self.account_owns_data()) {
                std::os::unix::fs::fchown(file.as_file(), Some(account.user), Some(account.group))?;
            }
            file.persist(&path).map_err(|error| error.error)?;
            Ok(())
        };
        write().map_err(EmbeddedError::file("write", &path))
    }

    /// Removes the socket's directory after shutdown. Failures are harmless.
    pub(super) fn remove_socket(&self) {
        if let Some(directory) = self.recorded_socket()
            && self.is_private(&directory)
        {
            remove_socket_files(&directory);
            let _ = std::fs::remove_dir(&directory);
            let _ = std::fs::remove_file(self.data.join("postgres.socket"));
        }
    }

    /// Removes a dead server's pid and socket files, because PostgreSQL refuses to start if the pid has been reused.
    /// Call this only when no process of the cluster is running.
    pub(super) fn remove_stale_files(&self, socket: &Path) {
        let _ = std::fs::remove_file(self.cluster().join("postmaster.pid"));
        remove_socket_files(socket);
    }

    /// Checks the owner and mode too, because anyone can create a directory with this name in /tmp.
    fn is_private(&self, directory: &Path) -> bool {
        let user = self.account.as_ref().map_or_else(|| rustix::process::geteuid().as_raw(), |account| account.user);
        let private = |found: std::fs::Metadata| found.is_dir() && found.uid() == user && found.mode() & 0o777 == 0o700;
        has_socket_prefix(directory) && std::fs::symlink_metadata(directory).is_ok_and(private)
    }

    /// Creates a directory that only the server's account can enter.
    fn private_directory(&self, prefix: &str, parent: &Path) -> Result<PathBuf, EmbeddedError> {
        let mut builder = tempfile::Builder::new();
        let made = builder.prefix(prefix).permissions(Permissions::from_mode(0o700)).tempdir_in(parent);
        let directory = made.map_err(EmbeddedError::file("create a directory in", parent))?.keep();
        if let Some(account) = &self.account {
            lchown(&directory, Some(account.user), Some(account.group))
                .map_err(EmbeddedError::file("change the owner of", &directory))?;
        }
        Ok(directory)
    }
}

fn make_data(data: &Path, account: Option<&Account>) -> Result<(), EmbeddedError> {
    let make = || {
        data_directory::create_parents(data)?;
        let created = match account {
            Some(account) => create_for_group(data, account.group),
            None => DirBuilder::new().mode(0o700).create(data),
        };
        match created {
            // Another process was faster.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            created => created,
        }
    };
    make().map_err(EmbeddedError::file("create the data directory", data))
}

/// The directory appears with its final permissions, because a concurrent process checks them as soon as it exists.
fn create_for_group(data: &Path, group: u32) -> io::Result<()> {
    let staged = tempfile::tempdir_in(data.parent().unwrap_or(data))?;
    chown(staged.path(), None, Some(group))?;
    std::fs::set_permissions(staged.path(), Permissions::from_mode(0o710))?;
    match renameat_with(CWD, staged.path(), CWD, data, RenameFlags::NOREPLACE) {
        // Some file systems do not support the flag.
        Err(rustix::io::Errno::INVAL) => std::fs::rename(staged.path(), data),
        renamed => renamed.map_err(io::Error::from),
    }
}

/// Sets a directory's mode to 0700 if it has any permission beyond `allowed`. Fails for a link.
fn make_private(path: &Path, allowed: u32) -> io::Result<()> {
    let flags = no_follow() | rustix::fs::OFlags::DIRECTORY.bits().cast_signed();
    let directory = OpenOptions::new().read(true).custom_flags(flags).open(path)?;
    let permissions = directory.metadata()?.mode() & 0o777;
    if permissions & !allowed != 0 {
        directory.set_permissions(Permissions::from_mode(0o700))?;
    }
    Ok(())
}

/// PostgreSQL parses the directory as a list, a socket's path has at most 107 bytes, and some file systems have no
/// sockets. The probe's path is as long as the real one.
fn can_hold_socket(data: &Path) -> bool {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"/._-".contains(byte);
    let mut probe = tempfile::Builder::new();
    probe.prefix(SOCKET_PREFIX).suffix("-.s.PGSQL.5432");
    data.as_os_str().as_bytes().iter().all(is_plain) && probe.make_in(data, |path| UnixListener::bind(path)).is_ok()
}

fn has_socket_prefix(directory: &Path) -> bool {
    directory.file_name().is_some_and(|name| name.as_bytes().starts_with(SOCKET_PREFIX.as_bytes()))
}

/// Whether `other` exists and is not `ours`. With bind mounts, one directory can have several paths.
fn are_distinct(other: &Path, ours: &Path) -> bool {
    let identity = |path: &Path| std::fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    identity(other).is_some_and(|other| Some(other) != identity(ours))
}

fn remove_socket_files(directory: &Path) {
    for name in [".s.PGSQL.5432", ".s.PGSQL.5432.lock"].map(OsStr::new) {
        let _ = std::fs::remove_file(directory.join(name));
    }
}

fn no_follow() -> i32 {
    rustix::fs::OFlags::NOFOLLOW.bits().cast_signed()
}
