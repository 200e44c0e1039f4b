//! The released paths under `surehook::alerting`.

pub use surehook_alerting::run;

pub mod monitor {
    pub use surehook_alerting::monitor::{ALERT_EVENT, RenderedAlert, Vitals, WatchSettings, Watched, vitals, watch};
}

pub mod runbook {
    pub use surehook_core::model::alerts::runbook::{
        DATABASE_UNAVAILABLE, DATABASE_UNAVAILABLE as DATABASE_AWAY, Entry, FREQUENT_LOOPS,
        FREQUENT_LOOPS as MUST_COME_ROUND, Severity, advice, database_unavailable,
        database_unavailable as database_away, link, severity,
    };
}

pub mod watchdog {
    pub use surehook_alerting::watchdog::Counts;
}
