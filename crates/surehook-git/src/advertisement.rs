//! Lists a hosted repository's refs for a push without starting Git, where the result is exactly Git's.
//!
//! The capabilities depend only on the executable and the configuration, so Git is asked once for each combination.
//! Anything unusual is left to Git: hidden, symbolic or damaged refs, alternates, and shallow history.
//!
//! The system configuration is looked for in `/etc/gitconfig` and under Git's prefix. If a build of Git reads another
//! file, the refs that it hides there can be listed to those who may push.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use gix::bstr::ByteSlice as _;
use parking_lot::Mutex;
use surehook_core::blocking;
use surehook_core::files::if_exists;

use super::backend::{ObjectFormat, Origin, RepositoryOnDisk};
use super::command::Git;
use super::pktline::{FLUSH, packet};

/// Larger files and listings are left to Git, which streams them.
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;
const REFS_MAX: usize = 50_000;
const NAME_BYTES_MAX: usize = 4096;
const CONFIGURATIONS_MAX: usize = 64;
const CONFIGURATION_BYTES_MAX: usize = 64 * 1024;
/// Settings that hide refs, refer to other files, or change the capabilities with each request.
const UNSUPPORTED: [&str; 4] = ["hiderefs", "include", "advertisesid", "certnonceseed"];

/// The object id of each ref, in hexadecimal.
type Refs = BTreeMap<Vec<u8>, Vec<u8>>;

/// Remembers the capabilities of `git receive-pack` for each configuration.
#[derive(Default)]
pub struct Advertiser(Mutex<HashMap<Vec<u8>, Vec<u8>>>);

impl Advertiser {
    /// The output of `git receive-pack --advertise-refs` in protocol version 0, or `None` if Git must be run for it.
    pub async fn list(&self, git: &Git, repository: &RepositoryOnDisk) -> Option<Vec<u8>> {
        if repository.origin != Origin::Hosted {
            return None;
        }
        let (known, refs) = read(git, repository).await?;
        let capabilities = self.0.lock().get(&known).cloned();
        if let Some(capabilities) = capabilities {
            return Some(render(&refs, &capabilities, repository.object_format));
        }
        let output = git.advertise_for_push(&repository.path).await.ok()?;
        let capabilities = output.split_once_str("\0")?.1.split_once_str("\n")?.0;
        if output == render(&refs, capabilities, repository.object_format) && read(git, repository).await?.0 == known {
            let mut all = self.0.lock();
            if all.len() >= CONFIGURATIONS_MAX {
                all.clear();
            }
            all.insert(known, capabilities.to_vec());
        }
        Some(output)
    }
}

async fn read(git: &Git, repository: &RepositoryOnDisk) -> Option<(Vec<u8>, Refs)> {
    let git = git.clone();
    let path = repository.path.clone();
    let digits = repository.object_format.len_in_hex();
    blocking::run(move || Some((configuration(&git, &path)?, read_refs(&path, digits)?))).await.ok()?
}

fn render(refs: &Refs, capabilities: &[u8], format: ObjectFormat) -> Vec<u8> {
    let placeholder = Refs::from([(b"capabilities^{}".to_vec(), vec![b'0'; format.len_in_hex()])]);
    let mut output = Vec::new();
    let mut suffix = [&b"\0"[..], capabilities].concat();
    for (name, id) in if refs.is_empty() { &placeholder } else { refs } {
        output.extend_from_slice(&packet(&[&id[..], b" ", name, &std::mem::take(&mut suffix), b"\n"].concat()));
    }
    output.extend_from_slice(FLUSH);
    output
}

/// Everything that determines the capabilities. It is the same for repositories that differ only in their id.
fn configuration(git: &Git, repository: &Path) -> Option<Vec<u8>> {
    let program = git.executable();
    let mut executable = File::open(&program).ok()?;
    let mut magic = [0; 4];
    // A wrapper script can run any Git with any settings.
    executable.read_exact(&mut magic).ok().filter(|()| magic == *b"\x7fELF")?;
    let file = executable.metadata().ok()?;
    let mut all = format!("{} {} {} {}", file.dev(), file.ino(), file.ctime(), file.ctime_nsec()).into_bytes();
    for path in git.shared_config_files(&program).into_iter().chain([repository.join("config")]) {
        all.push(0);
        let text = read_optional(&path)?;
        let lines = text.lines_with_terminator().filter(|line| !line.starts_with(b"\trepositoryId = "));
        all.extend(lines.flatten());
    }
    let lowercase = all.to_ascii_lowercase();
    (all.len() <= CONFIGURATION_BYTES_MAX && !UNSUPPORTED.iter().any(|word| lowercase.contains_str(word)))
        .then_some(all)
}

/// Reads loose refs before packed ones, as Git does, so that packing hides none.
fn read_refs(repository: &Path, digits: usize) -> Option<Refs> {
    let is_unusual = |name: &&str| repository.join(name).symlink_metadata().is_ok();
    if ["objects/info/alternates", "shallow", "commondir", "config.worktree"].iter().any(is_unusual)
        || !repository.join("objects").is_dir()
        || !read_optional(&repository.join("HEAD"))?.starts_with(b"ref: refs/")
    {
        return None;
    }
    let mut refs = Refs::new();
    let mut directories = vec![repository.join("refs")];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).ok()? {
            let entry = entry.ok().filter(|_| refs.len() < REFS_MAX)?;
            let path = entry.path();
            let kind = entry.file_type().ok()?;
            let name = path.strip_prefix(repository).ok()?.as_os_str().as_bytes().to_vec();
            if kind.is_dir() {
                directories.push(path);
            } else if !name.ends_with(b".lock") {
                let text = kind.is_file().then(|| read_optional(&path))??;
                refs.insert(name, text.strip_suffix(b"\n")?.to_vec());
            }
        }
    }
    let packed = read_optional(&repository.join("packed-refs"))?;
    let mut previous = &b""[..];
    for (index, line) in packed.lines_with_terminator().enumerate() {
        let line = line.strip_suffix(b"\n")?;
        let is_peeled = !previous.is_empty() && line.strip_prefix(b"^").is_some_and(|id| is_id(id, digits));
        if !is_peeled && (index > 0 || !line.starts_with(b"# pack-refs with:")) {
            let (id, name) = line.split_once_str(" ").filter(|(_, name)| *name > previous)?;
            refs.entry(name.to_vec()).or_insert_with(|| id.to_vec());
            previous = name;
        }
    }
    let is_name = |name: &[u8]| {
        name.starts_with(b"refs/")
            && name.len() <= NAME_BYTES_MAX
            && gix::validate::reference::name(name.as_bstr()).is_ok()
    };
    refs.iter().all(|(name, id)| is_name(name) && is_id(id, digits)).then_some(refs)
}

fn is_id(text: &[u8], digits: usize) -> bool {
    text.len() == digits
        && text.iter().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
        && text.iter().any(|digit| *digit != b'0')
}

/// A missing file is empty. Returns `None` if it is unreadable, too large or not a regular file.
fn read_optional(path: &Path) -> Option<Vec<u8>> {
    match if_exists(fs::metadata(path)).ok()? {
        Some(file) if file.is_file() && file.len() <= FILE_BYTES_MAX => fs::read(path).ok(),
        Some(_) => None,
        None => Some(Vec::new()),
    }
}
