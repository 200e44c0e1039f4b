//! Random kills: git clients push concurrently while the server is killed, alone or with its process tree. The
//! delivered events must match the refs and reflogs.
//!
//! `SUREHOOK_SEED` repeats the random choices, but not the timing.

mod storm;
pub(crate) mod suspensions;
