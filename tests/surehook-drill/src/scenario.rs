//! The scenarios and their workloads. No I/O.

use clap::ValueEnum;
use serde::Serialize;
use surehook_testkit::pusher::{PushAction, TYPICAL_ACTIONS};

/// A combination of workload and faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Scenario {
    /// 100 pushes at once into 100 repositories, while half of the requests to the CI time out
    AcceptanceSpread,
    /// The same into 100 branches of one repository: one strict order
    AcceptanceOne,
    /// The receiver is down for 2 s or 2 min at a time
    Outage,
    /// Resets, 5xx, and slow, lost or malformed responses
    Flaky,
    /// Client and server git processes are killed
    KillGit,
    /// The server is killed, with or without its git processes
    KillServer,
    /// Workers are killed or suspended
    KillWorker,
    /// The receiver and its database are killed
    KillReceiver,
    /// PostgreSQL is killed, stopped, suspended, disconnected or out of space
    KillPostgres,
    /// The server is repeatedly restarted with SIGTERM
    RestartStorm,
    /// Pushes of a thousand refs
    Mirror,
    /// Many clients on one ref
    Race,
    /// Many clients update and delete one ref
    RaceDeletions,
    /// Pushes to an imported repository, over SSH and file://
    Imported,
    /// A fifth of the webhooks are acknowledged and dropped, while the server is killed
    SilentDrops,
    /// Network, process and database faults together
    Everything,
}

/// The workload of a scenario.
#[derive(Clone, Debug)]
pub struct Shape {
    /// Repositories that surehook hosts.
    pub hosted: usize,
    /// Imported repositories.
    pub imported: usize,
    /// Clients of each repository; 0: each pushes once, all of them at the same moment.
    pub clients_each: usize,
    /// The clients' actions.
    pub actions: Vec<PushAction>,
    /// Whether the branch that all clients move is deleted now and then.
    pub deletes_shared: bool,
    /// Workers beside the one in serve.
    pub workers: usize,
    /// Further options of the endpoint.
    pub endpoint: Vec<&'static str>,
    /// The default duration.
    pub duration_s: u64,
    /// The number of pushes if `clients_each` is 0.
    pub pushes: usize,
    /// A run is inconclusive if, on average, more time passes between two accepted pushes.
    pub push_interval_s_max: u64,
}

const PATIENT: [&str; 8] =
    ["--timeout", "2s", "--retry-max-delay", "2s", "--max-attempts", "1000", "--max-transient-failures", "1000"];

impl Scenario {
    /// The scenarios that `all` runs.
    pub const ALL: [Self; 15] = [
        Self::AcceptanceSpread,
        Self::AcceptanceOne,
        Self::Outage,
        Self::Flaky,
        Self::KillGit,
        Self::KillServer,
        Self::KillWorker,
        Self::KillReceiver,
        Self::KillPostgres,
        Self::RestartStorm,
        Self::Mirror,
        Self::Race,
        Self::Imported,
        Self::SilentDrops,
        Self::Everything,
    ];

    /// Whether it is one of the two in which half of all requests must time out.
    pub fn is_acceptance(self) -> bool {
        matches!(self, Self::AcceptanceSpread | Self::AcceptanceOne)
    }

    /// Its name as it is typed.
    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// Its workload.
    pub fn shape(self) -> Shape {
        let people = Shape {
            hosted: 2,
            imported: 0,
            clients_each: 3,
            actions: TYPICAL_ACTIONS.to_vec(),
            deletes_shared: false,
            workers: 0,
            endpoint: PATIENT.to_vec(),
            duration_s: 60,
            pushes: 0,
            push_interval_s_max: 3,
        };
        match self {
            Self::AcceptanceSpread => Shape {
                hosted: 100,
                clients_each: 0,
                endpoint: vec!["--timeout", "2s", "--retry-max-delay", "5s"],
                duration_s: 300,
                pushes: 100,
                ..people
            },
            Self::AcceptanceOne => Shape {
                hosted: 1,
                clients_each: 0,
                endpoint: vec!["--timeout", "1s", "--retry-max-delay", "2s"],
                duration_s: 300,
                pushes: 100,
                ..people
            },
            Self::Outage => Shape { duration_s: 150, ..people },
            Self::KillWorker => Shape { workers: 3, ..people },
            Self::Mirror => Shape {
                hosted: 1,
                clients_each: 1,
                actions: vec![PushAction::Many(1000)],
                duration_s: 20,
                push_interval_s_max: 20,
                ..people
            },
            Self::Race | Self::RaceDeletions => Shape {
                hosted: 1,
                clients_each: 8,
                actions: vec![PushAction::MoveShared],
                deletes_shared: self == Self::RaceDeletions,
                ..people
            },
            Self::Imported => Shape { hosted: 0, imported: 1, clients_each: 4, ..people },
            Self::SilentDrops => Shape {
                // The deadline exceeds the receiver's longest delay between two reports.
                endpoint: [&PATIENT[..], &["--expect-status", "surehook/*", "--expect-within", "20s"]].concat(),
                duration_s: 90,
                ..people
            },
            Self::Everything => Shape { imported: 1, workers: 2, clients_each: 2, duration_s: 180, ..people },
            _ => people,
        }
    }
}
