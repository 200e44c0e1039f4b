//! The released paths under `surehook::receiver`.

pub use surehook_receiver::{
    BODY_BYTES_MAX, JOBS, LOG_BYTES_MAX, Receiver, ReceiverError, ReceiverSettings, receiver_id,
};

pub mod runner {
    pub use surehook_receiver::runner::{RunnerArgs, RunnerCommand, main};
}

pub mod store {
    pub use surehook_receiver::store::{
        Build, BuildOutcome, BuildOutcome as Outcome, Changed, Exit, INBOX, NewBuild, Recorded, RunningBuild, claim,
        elsewhere, find, finish, list, lose, record, requeue, run_again, running,
    };
}
