//! Decides whether a version of git is supported. Pure.

/// Before 2.31 git ignores the settings that carry a remote's token, before 2.36 it does not sync refs to disk, and
/// before 2.37 it cannot be restricted to the addresses that were checked.
const OLDEST_SUPPORTED: (u32, u32) = (2, 37);

/// A warning if the output of `git --version` names an unsupported version. An unknown form gets none.
pub fn warning(output: &str) -> Option<String> {
    let mut numbers = output.strip_prefix("git version ")?.split('.').map(str::parse::<u32>);
    let found = (numbers.next()?.ok()?, numbers.next()?.ok()?);
    let (major, minor) = OLDEST_SUPPORTED;
    (found < OLDEST_SUPPORTED).then(|| {
        format!(
            "{output} is older than {major}.{minor}, the oldest supported version: a correct token can be reported as \
             rejected, a power failure can lose a push, and a remote's address is not pinned"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_version_known_to_be_old_gets_a_warning() {
        for (version, is_old) in [
            ("1.99.0", true),
            ("2.9.5", true),
            ("2.30.2", true),
            ("2.36.6", true),
            ("2.37.0.rc1", false),
            ("2.39.5 (Apple Git-154)", false),
            ("3.0.0", false),
            ("unknown", false),
        ] {
            assert_eq!(warning(&format!("git version {version}")).is_some(), is_old, "{version}");
        }
    }
}
