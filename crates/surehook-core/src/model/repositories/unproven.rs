//! The limit that the three answers to "was this ref pushed?" share.
//!
//! Each place sends a ref, skips it as history, or holds it for an operator. They are separate functions because they
//! have different facts, and so no rule in common other than this limit:
//!
//! | Place | Judges | Facts | The limit counts |
//! |---|---|---|---|
//! | [`first_fetch`](crate::model::forges::first_fetch) | The first refs of a repository on a forge | The forge's listings, the dates of commits, a fork's parent | Tags and old branches |
//! | `capture::arrival` | The first refs of a repository in a watch | File times, reflogs, hook records | Loose refs without a recorded push |
//! | `capture::evidence` | Later new refs of a watched repository | The command that each hook record names | The refs of one command, of one minute, or only in packed-refs |
//!
//! Their time limits differ too: those of a first fetch allow for a forge's delays, and those of the hook records for
//! the pauses of local processes.

/// The most refs that are sent as created when they appear together without evidence of a push. More are held.
pub const UNPROVEN_REFS_MAX: usize = 10;
