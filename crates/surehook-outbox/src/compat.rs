//! The released paths and names of items that have moved or were renamed. New code uses the current ones.
//!
//! Each `in_*` module is re-exported by the module that it names.

pub use crate::admin::jobs;
pub use crate::maintenance::{retention, sweep};
pub use crate::model::{address, clock, endpoint, retry, target};
pub use crate::supervision::{liveness as pulse, liveness::Liveness as Pulse, loops};
pub use crate::worker::{SupervisedWorker as KeptWorker, notifications as news, subscriber, wake};
pub use crate::{http as send, worker as deliver};

pub(crate) mod in_jobs {
    pub use crate::model::pace;
}

pub(crate) mod in_http {
    pub use crate::model::target::PAGERDUTY;
}

pub(crate) mod in_retention_loop {
    pub use crate::maintenance::retention::{RunSummary as Turn, run_once as turn};
}

pub(crate) mod in_retry {
    pub use crate::model::retry::{AttemptOutcome as Outcome, AttemptResponse as Answer, evaluate as judge};
}

pub(crate) mod in_store {
    pub use self::maintenance as upkeep;
    pub use crate::store::endpoints::{options, undelivered};
    pub use crate::store::installation::{encryption, migrate};
    pub use crate::store::lanes::concurrency as windows;
    pub use crate::store::lanes::{claim, concurrency, record, repeats, workers};
    pub use crate::store::monitoring::{diagnostics, endpoint_gauges, monitor};
    pub use crate::store::operate::{audience, history};
    pub use crate::store::postgres::{database, listen, pooler, session};
    pub use crate::store::publishing::{enqueue, routing};

    /// The SQL of periodic maintenance and of the gauges.
    pub mod maintenance {
        pub use crate::store::endpoints::cancellation::{Cancelled, cancel_removed};
        pub use crate::store::installation::clock::{fix_ready_times, fix_ready_times as mend_times};
        pub use crate::store::lanes::workers::forget_lost_workers;
        pub use crate::store::monitoring::gauges::{Bloat, Gauges, bloat, gauges, ping};
        pub use crate::store::retention::ensure_partitions;
    }
}

pub(crate) mod in_claim {
    pub use crate::model::delivery::{Delivery, parse_headers};
    pub use crate::store::lanes::claim::{
        ActiveEndpoint as EndpointSeen, DueEndpoints as Scene, POLL_ENDPOINTS as SCENE, poll_endpoints as scene,
    };
}

pub(crate) mod in_concurrency {
    pub use crate::store::lanes::concurrency::{ConcurrencyState as WindowState, StoredConcurrency as WindowShown};
}

pub(crate) mod in_store_jobs {
    pub use crate::store::jobs::JobOutcome as OnJob;
}

pub(crate) mod in_listen {
    pub use crate::store::postgres::listen::{
        ListenEvent as Heard, NotificationReceiver as Hearing, NotificationSender as Speaking, notify as tell,
    };
}

pub(crate) mod in_operate {
    pub use crate::store::operate::{HeadOutcome as OnHead, LaneStatus as LaneStanding, ReplaySettings as HowToReplay};
}

pub(crate) mod in_retention {
    pub use crate::store::retention::{
        LeaseOutcome as Taken, PartitionRange as Week, RetentionStatus as Standing, count_pinned as held_weeks,
        read_status as standing,
    };
}

pub(crate) mod in_pins {
    pub use crate::store::retention::pins::{PinReason as Why, by_older_partitions as by_older_weeks, save as note};
}

pub(crate) mod in_removal {
    pub use crate::store::retention::removal::{
        forget_dropped as forget_gone, unfinished as half_gone, unmark as take_back,
    };
}

pub(crate) mod in_rows {
    pub use crate::store::retention::rows::{
        mark_responses_removed as answers_removed, remove_responses as remove_answers,
        save_lane_cursor as lanes_walked, with_responses as with_answers,
    };
}

pub(crate) mod in_session {
    pub use crate::store::postgres::session::Executor as Line;
}

pub(crate) mod in_workers {
    pub use crate::store::lanes::workers::owned_lanes as named;
}

pub(crate) mod in_liveness {
    pub use crate::supervision::liveness::{Liveness as Pulse, LoopLiveness as Beat};
}

pub(crate) mod in_loops {
    pub use crate::supervision::loops::LoopProgress as Pulse;
}

pub(crate) mod in_worker {
    pub use crate::worker::{ObservedAttempt as AttemptSeen, SupervisedWorker as KeptWorker};
}

pub(crate) mod in_notifications {
    pub use crate::worker::notifications::{
        ListenerObserver as NewsObserver, ListenerState as NewsSeen, notify as tell,
    };
}

pub(crate) mod in_subscriber {
    pub use crate::model::endpoint::SUBSCRIBER_SCHEME as SCHEME;
    pub use crate::worker::subscriber::{HandlerFuture as Handling, Message as Told};
}

mod methods {
    macro_rules! forward {
        ($type:ty, $output:ty: $($old:ident => $new:ident),+) => {
            impl $type {$(
                #[doc(hidden)]
                pub fn $old(&self) -> $output { self.$new() }
            )+}
        };
    }

    forward!(crate::DatabaseError, bool: is_away => is_unavailable, is_about_values => is_data_error);
    forward!(crate::DatabaseError, bool: is_of_an_unknown_pooler => is_undeclared_pooler);
    forward!(crate::supervision::loops::LoopProgress, (): works => mark_busy, rests => mark_idle);
    forward!(crate::supervision::liveness::LoopLiveness, (): rest => mark_idle);
}

/// These types were released as unwind safe, which the locks of `parking_lot` are not.
mod unwind_safety {
    macro_rules! unwind_safe {
        ($($type:ty),+) => {$(
            impl std::panic::UnwindSafe for $type {}
            impl std::panic::RefUnwindSafe for $type {}
        )+};
    }

    unwind_safe!(
        crate::supervision::loops::LoopProgress,
        crate::worker::Worker,
        crate::Liveness,
        crate::Wake,
        crate::model::clock::DatabaseClock,
        crate::store::MasterKeys
    );
}
