//! Finds PostgreSQL's programs and their versions.
#![expect(clippy::disallowed_methods, reason = "searches PATH and runs PostgreSQL's programs")]

use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use super::EmbeddedError;

/// The oldest supported major version.
const VERSION_MIN: u32 = 15;

/// Where packages install versions side by side: a parent directory, and the prefix of each version's subdirectory.
const PACKAGES: [(&str, &str); 2] = [("/usr/lib/postgresql", ""), ("/usr", "pgsql-")];

/// A directory with the programs of one version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Binaries {
    version: u32,
    directory: PathBuf,
}

impl Binaries {
    /// The path of a program.
    pub(super) fn program(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// The newest supported version, for a new cluster.
    pub(super) fn newest() -> Result<Self, EmbeddedError> {
        let found = Self::find();
        match found.iter().max_by_key(|binaries| binaries.version) {
            Some(newest) if newest.version >= VERSION_MIN => Ok(newest.clone()),
            _ => Err(EmbeddedError::NotInstalled { found: versions(&found) }),
        }
    }

    /// Every installation of a client program, oldest first. Client packages have no server beside it.
    pub(super) fn having(program: &str) -> Vec<Self> {
        let mut found: Vec<Self> =
            Self::directories().into_iter().filter_map(|directory| Self::of_program(directory, program)).collect();
        found.sort_by_key(|binaries| binaries.version);
        found
    }

    /// The major version.
    pub(super) fn version(&self) -> u32 {
        self.version
    }

    /// The version that created the cluster. No other can run it.
    pub(super) fn of_cluster(cluster: &Path) -> Result<Self, EmbeddedError> {
        let path = cluster.join("PG_VERSION");
        let version = std::fs::read_to_string(&path).map_err(EmbeddedError::file("read", path))?;
        let Some(wanted) = version.trim().parse().ok().filter(|version| *version >= VERSION_MIN) else {
            return Err(EmbeddedError::NoCluster { cluster: cluster.to_owned(), version: version.trim().to_owned() });
        };
        let found = Self::find();
        found.iter().find(|binaries| binaries.version == wanted).cloned().ok_or_else(|| EmbeddedError::OtherVersion {
            cluster: cluster.to_owned(),
            wanted,
            found: versions(&found),
        })
    }

    /// All server installations, those in `PATH` first.
    fn find() -> Vec<Self> {
        let servers = Self::directories().into_iter().filter(|directory| directory.join("initdb").is_file());
        servers.filter_map(|directory| Self::of_program(directory, "postgres")).collect()
    }

    fn directories() -> Vec<PathBuf> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let mut directories: Vec<PathBuf> =
            std::env::split_paths(&path).filter(|directory| directory.is_absolute()).collect();
        directories.extend(configured());
        directories.extend(PACKAGES.iter().flat_map(|(parent, prefix)| packaged(Path::new(parent), prefix)));
        let mut seen = Vec::new();
        for directory in directories {
            if !seen.contains(&directory) {
                seen.push(directory);
            }
        }
        seen
    }

    fn of_program(directory: PathBuf, program: &str) -> Option<Self> {
        // Debian's wrapper chooses a version from the environment. The programs that it wraps are found directly.
        if directory.join(program).canonicalize().ok()?.ends_with("pg_wrapper") {
            return None;
        }
        let output = output_of(&directory.join(program), "--version")?;
        // "postgres (PostgreSQL) 15.18 (Debian …)", "… 17devel"
        let number: String = output.split_whitespace().nth(2)?.chars().take_while(char::is_ascii_digit).collect();
        Some(Self { version: number.parse().ok()?, directory })
    }
}

fn configured() -> Option<PathBuf> {
    Some(PathBuf::from(output_of(Path::new("pg_config"), "--bindir")?.trim()))
}

fn packaged(parent: &Path, prefix: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(parent).into_iter().flatten().flatten();
    let of_version = entries.filter(|entry| {
        let name = entry.file_name();
        name.to_str().and_then(|name| name.strip_prefix(prefix)).is_some_and(|rest| rest.parse::<u32>().is_ok())
    });
    of_version.map(|entry| entry.path().join("bin")).collect()
}

fn output_of(program: &Path, argument: &str) -> Option<String> {
    let output = Command::new(program).arg(argument).stdin(Stdio::null()).stderr(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

fn versions(found: &[Binaries]) -> Vec<u32> {
    let mut versions: Vec<u32> = found.iter().map(|binaries| binaries.version).collect();
    versions.sort_unstable();
    versions.dedup();
    versions
}
