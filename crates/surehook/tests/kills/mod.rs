//! Random kills: real git clients push at once while the server is killed and restarted, alone or with its whole process
//! tree. What refs and reflogs say in the end is the truth: as many events, in the same order, each of them delivered.
//!
//! `SUREHOOK_SEED` repeats what was chosen at random; what the machine does in between is different every time.

mod storm;
