//! The codes that are stored with a repository's state reason or a poll's error.

/// The stored messages that the program acts on. The names are stored, so they never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum ReasonCode {
    /// The repository is held because its capture crashes the process. Confirming it retries the capture.
    CaptureSuspended,
    /// A poll cannot lock the mirror. Another server then takes the repository.
    MirrorLocked,
}

impl ReasonCode {
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}
