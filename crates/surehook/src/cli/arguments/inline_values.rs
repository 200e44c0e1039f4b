//! Detects a file's name in a setting that takes the value itself, as in `--secret secret.txt`.

/// A setting that has a variant which reads a file.
#[derive(Clone, Copy)]
pub(crate) struct InlineSetting {
    subject: &'static str,
    file_variant: &'static str,
}

pub(crate) const SECRET: InlineSetting = InlineSetting { subject: "the secret", file_variant: "--secret-file" };
pub(crate) const TEMPLATE: InlineSetting = InlineSetting { subject: "the template", file_variant: "--template-file" };
pub(crate) const SERVER_TOKEN: InlineSetting =
    InlineSetting { subject: "SUREHOOK_TOKEN", file_variant: "SUREHOOK_TOKEN_FILE or --server-token-file" };
pub(crate) const WATCHDOG_SECRET: InlineSetting =
    InlineSetting { subject: "watchdog.secret", file_variant: "watchdog.secret_file" };

impl InlineSetting {
    /// A warning if the value names a file, or standard input. It omits the value, which may be a real secret.
    pub(crate) fn warning(self, value: &str) -> Option<String> {
        let Self { subject, file_variant } = self;
        let names_file = value == "-" || std::fs::metadata(value).is_ok_and(|found| !found.is_dir());
        names_file.then(|| {
            format!(
                "{subject} is the name of a file, and that name itself is used. To read the file, use {file_variant}"
            )
        })
    }

    /// Prints the warning, if there is one.
    pub(crate) fn check(self, value: &str) {
        if let Some(warning) = self.warning(value) {
            crate::cli::output::warn(&warning);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_name_of_a_file_gets_a_warning() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for value in [file.path().to_str().unwrap(), "-"] {
            let warning = SECRET.warning(value).unwrap();
            assert!(warning.ends_with("--secret-file"), "{warning}");
        }
        for value in ["", ".", "no such file", "a\0b", &"x".repeat(5_000)] {
            assert_eq!(SECRET.warning(value), None);
        }
    }
}
