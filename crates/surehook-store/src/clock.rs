//! The stored times of the server's tables that are corrected after the database's clock was set back.

use surehook_outbox::internal::clock::TimeRule::{Due, Past, PastOr};
use surehook_outbox::internal::clock::{TimeColumns, correct_times};
use surehook_outbox::store::{Database, DatabaseError};

/// The rules. A test requires each timestamp column to have one, or to be declared harmless.
pub const SERVER_TIMES: &[TimeColumns] = &[
    TimeColumns {
        table: "remotes",
        rows: "true",
        columns: &[
            (
                "next_poll_at",
                Due {
                    // The longest backoff of `PollSchedule`, or the connection's sweep.
                    longest: "greatest(t.interval_s, CASE WHEN t.failures > 0 THEN 900 END,
                                       (SELECT b.sweep_s FROM forge_budgets AS b WHERE b.connection_id = t.connection_id))
                              * interval '1 second'",
                    since: Some("last_poll_at"),
                },
            ),
            ("last_poll_at", Past),
            ("last_success_at", Past),
            ("last_hook_at", Past),
            ("failing_since", Past),
            ("stopped_at", Past),
            ("removal_hook_at", Past),
        ],
    },
    TimeColumns {
        table: "forges",
        rows: "true",
        columns: &[
            (
                "next_listing_at",
                Due {
                    // Each 200 repositories add an interval, and a forge can request a wait of an hour.
                    longest:
                        "greatest(t.interval_s::bigint * (1 + t.listed / 200), CASE WHEN t.failures > 0 THEN 3601 END)
                              * interval '1 second'",
                    since: Some("last_listing_at"),
                },
            ),
            ("claimed_until", Due { longest: "interval '15 seconds'", since: None }),
            ("last_listing_at", Past),
            ("last_success_at", Past),
            ("last_hook_at", Past),
            ("failing_since", Past),
            ("created_at", Past),
        ],
    },
    TimeColumns {
        table: "forge_budgets",
        rows: "true",
        columns: &[
            ("spent_until", Due { longest: "interval '1 hour'", since: None }),
            ("git_spent_until", Due { longest: "interval '1 hour'", since: None }),
            ("held_until", Due { longest: "interval '3601 seconds'", since: None }),
            ("deferred_at", Past),
        ],
    },
    TimeColumns { table: "remote_hints", rows: "true", columns: &[("changed_at", Past), ("unchanged_at", Past)] },
    TimeColumns { table: "forge_unlisted_repositories", rows: "true", columns: &[("reported_at", Past)] },
    TimeColumns { table: "forge_recovery", rows: "true", columns: &[("started_at", Past), ("gap_found_at", Past)] },
    TimeColumns { table: "forge_hooks", rows: "t.requested_at IS NOT NULL", columns: &[("requested_at", Past)] },
    TimeColumns {
        table: "forge_comparisons",
        rows: "true",
        columns: &[
            (
                "next_run_at",
                Due {
                    // Each 50 repositories can add an interval.
                    longest: "interval '5 minutes'
                              * (SELECT 1 + count(*) / 50 FROM remotes AS m WHERE m.connection_id = t.connection_id)",
                    since: None,
                },
            ),
            ("tracked_since", Past),
            ("baseline_at", Past),
            ("failing_since", Past),
        ],
    },
    TimeColumns {
        table: "forge_listeners",
        rows: "true",
        columns: &[("listening_since", Past), ("listening_until", Past)],
    },
    TimeColumns { table: "forge_unreported_changes", rows: "true", columns: &[("found_at", Past)] },
    TimeColumns {
        table: "status_reads",
        rows: "t.changed_at > now() - interval '10 minutes'",
        columns: &[("requested_at", Past), ("started_at", Past), ("changed_at", Past)],
    },
    TimeColumns {
        table: "status_read_budgets",
        rows: "true",
        // The budget lasts for half an hour.
        columns: &[("spent_until", Due { longest: "interval '31 minutes'", since: None })],
    },
    TimeColumns {
        table: "expected_builds",
        rows: "t.state IN ('expected', 'running', 'missing')",
        columns: &[
            // A status that is older than its push does not count, and one may have arrived since the clock was set back.
            ("pushed_at", PastOr("clock.now - interval '5 minutes'")),
            ("delivered_at", Past),
            ("started_at", Past),
            ("progressed_at", Past),
            ("counted_from", Past),
            ("forge_read_at", Past),
            ("forge_tried_at", Past),
        ],
    },
    TimeColumns { table: "build_checks", rows: "true", columns: &[("alive_at", Past), ("checked_at", Past)] },
    TimeColumns {
        table: "alert_pages",
        rows: "coalesce(t.resolved_at, 'infinity') > now() - interval '1 minute'",
        columns: &[("failed_at", Past), ("opened_at", Past), ("resolved_at", Past)],
    },
    TimeColumns {
        table: "alerts",
        rows: "true",
        columns: &[("opened_at", Past), ("seen_at", Past), ("resolved_at", Past)],
    },
    TimeColumns {
        table: "storage_leases",
        rows: "true",
        // A standby takes a lease that ends later than this.
        columns: &[("expires_at", Due { longest: "interval '3 minutes'", since: None })],
    },
    TimeColumns { table: "storage_standbys", rows: "true", columns: &[("seen_at", Past)] },
    TimeColumns {
        table: "repositories",
        rows: "t.state IN ('creating', 'deleting')",
        columns: &[("updated_at", Past)],
    },
    TimeColumns { table: "repository_departures", rows: "true", columns: &[("renamed_at", Past)] },
    TimeColumns { table: "surehook_installation", rows: "true", columns: &[("rewound_at", Past)] },
];

/// Applies [`SERVER_TIMES`]. The outbox's sweep corrects its own tables.
pub async fn correct(database: &Database) -> Result<(), DatabaseError> {
    correct_times(&mut database.session().await?, SERVER_TIMES).await
}
