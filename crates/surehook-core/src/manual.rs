//! Locates the manual, so that a message can name a page that its reader can open.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// The directory in which the packages and the container image install `docs`, relative to their prefix.
const INSTALLED: &str = "share/doc/surehook";
/// The presence of this page shows that a directory has the manual.
const INDEX: &str = "docs/README.md";

static ROOT: LazyLock<Option<PathBuf>> = LazyLock::new(|| {
    let checkout = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2);
    find_root(std::env::current_exe().ok().as_deref(), checkout, Path::is_file)
});

/// The location of a page on this machine. `path` is relative to the repository's root, and may end in an anchor.
pub fn page(path: &str) -> String {
    locate(root(), path)
}

/// The location of the runbook's section for a kind of alert.
pub fn runbook(kind: &str) -> String {
    locate(root(), &format!("docs/runbook.md#{kind}"))
}

/// The directory that contains `docs`, if this machine has the manual.
pub fn root() -> Option<&'static Path> {
    ROOT.as_deref()
}

/// Prefers the copy that was installed with the program. `./run` and `cargo install` have only the checkout that built it.
fn find_root(program: Option<&Path>, checkout: Option<&Path>, exists: impl Fn(&Path) -> bool) -> Option<PathBuf> {
    let prefix = program.and_then(|program| program.ancestors().nth(2));
    let candidates = [prefix.map(|prefix| prefix.join(INSTALLED)), checkout.map(Path::to_owned)];
    candidates.into_iter().flatten().find(|root| exists(&root.join(INDEX)))
}

fn locate(root: Option<&Path>, path: &str) -> String {
    match root {
        Some(root) => root.join(path).display().to_string(),
        None => format!("{path} in surehook's source code"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_installed_copy_is_preferred_to_the_checkout() {
        let installed = "/usr/share/doc/surehook/docs/README.md";
        let checkout = "/src/docs/README.md";
        let fallback = "docs/README.md in surehook's source code";
        for (files, expected) in [(&[installed, checkout][..], installed), (&[checkout], checkout), (&[], fallback)] {
            let exists = |path: &Path| files.iter().any(|file| Path::new(file) == path);
            let root = find_root(Some(Path::new("/usr/bin/surehook")), Some(Path::new("/src")), exists);
            assert_eq!(locate(root.as_deref(), INDEX), expected);
        }
    }

    #[test]
    fn a_program_that_was_built_here_finds_the_manual() {
        assert!(Path::new(&page(INDEX)).is_absolute() && Path::new(&page(INDEX)).is_file());
    }
}
