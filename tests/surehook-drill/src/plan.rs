//! The schedule of faults, derived deterministically from a seed. No I/O.

use serde::Serialize;
use surehook_testkit::rng::SeededRng;

use crate::scenario::Scenario;

/// A fault, and for how long if it lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "fault", rename_all = "snake_case")]
pub enum Fault {
    /// The receiver's address refuses connections.
    ReceiverAway {
        /// The duration.
        for_ms: u64,
    },
    /// Some requests time out. Half of those still reach the receiver.
    Timeouts {
        /// The share of connections affected.
        percent: u64,
        /// The duration.
        for_ms: u64,
    },
    /// Some connections are reset.
    Resets {
        /// The share of connections affected.
        percent: u64,
        /// The duration.
        for_ms: u64,
    },
    /// Every response is delayed.
    Slow {
        /// The delay.
        by_ms: u64,
        /// The duration.
        for_ms: u64,
    },
    /// The gateway fails half of all requests, in various ways.
    FrontDoor {
        /// The duration.
        for_ms: u64,
    },
    /// SIGKILL for one of git's processes, of a client or of the host.
    KillGit,
    /// SIGKILL for `surehook serve`, and then it is started again.
    KillServer {
        /// With all the processes below it.
        tree: bool,
    },
    /// SIGTERM for `surehook serve`, and then it is started again.
    RestartServer,
    /// SIGKILL for a `surehook worker`, and then another is started.
    KillWorker,
    /// SIGSTOP for a worker, and SIGCONT later.
    FreezeWorker {
        /// The duration.
        for_ms: u64,
    },
    /// SIGKILL for `surehook receive`, and a restart. Its builds keep running.
    KillReceiver,
    /// SIGKILL for the sender's PostgreSQL, and a start at once.
    KillPostgres,
    /// The sender's PostgreSQL is suspended.
    FreezePostgres {
        /// The duration.
        for_ms: u64,
    },
    /// The sender's PostgreSQL is stopped.
    StopPostgres {
        /// The duration.
        for_ms: u64,
    },
    /// All connections to the sender's database are terminated.
    CutSessions,
    /// SIGKILL for the receiver's PostgreSQL, and a start at once.
    KillReceiverPostgres,
    /// The volume of the sender's PostgreSQL is full.
    FillDisk {
        /// The duration.
        for_ms: u64,
    },
}

/// A fault at its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Step {
    /// The time since the first push.
    pub at_ms: u64,
    /// The fault.
    #[serde(flatten)]
    pub fault: Fault,
}

/// The faults of a run, ordered by start time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Plan {
    /// The random seed.
    pub seed: u64,
    /// The scenario.
    pub scenario: Scenario,
    /// The time by which all faults end.
    pub duration_ms: u64,
    /// The faults.
    pub steps: Vec<Step>,
}

/// A fault without its numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Away,
    LongAway,
    Timeouts,
    Resets,
    Slow,
    FrontDoor,
    Git,
    Server,
    Restart,
    Worker,
    Freeze,
    Receiver,
    Postgres,
    Sessions,
    Standstill,
    Stop,
    ReceiverPostgres,
    Disk,
}

/// Kinds that exclude each other, and how long it is quiet between two of them.
struct Track {
    kinds: &'static [Kind],
    pause_ms: (u64, u64),
}

impl Plan {
    /// The plan of this seed.
    pub fn new(scenario: Scenario, seed: u64, duration_ms: u64) -> Self {
        let mut rng = SeededRng::new(seed);
        let mut steps = Vec::new();
        if let Scenario::AcceptanceSpread | Scenario::AcceptanceOne = scenario {
            // This fault lasts from before the first push until everything is delivered.
            steps.push(Step { at_ms: 0, fault: Fault::Timeouts { percent: 50, for_ms: duration_ms } });
        }
        for track in tracks(scenario) {
            let mut rng = rng.split();
            let mut at_ms = rng.below(track.pause_ms.1);
            while at_ms < duration_ms {
                let fault = fault(*rng.pick(track.kinds), &mut rng, duration_ms - at_ms);
                steps.push(Step { at_ms, fault });
                at_ms += fault.lasts_ms() + between(&mut rng, track.pause_ms);
            }
        }
        steps.sort_by_key(|step| step.at_ms);
        Self { seed, scenario, duration_ms, steps }
    }
}

fn between(rng: &mut SeededRng, (least, most): (u64, u64)) -> u64 {
    least + rng.below(most - least)
}

fn tracks(scenario: Scenario) -> Vec<Track> {
    const NETWORK: &[Kind] = &[Kind::Away, Kind::Timeouts, Kind::Resets, Kind::Slow, Kind::FrontDoor];
    const HOST: &[Kind] = &[Kind::Server, Kind::Server, Kind::Restart, Kind::Worker, Kind::Freeze];
    const DATABASE_FAULTS: &[Kind] =
        &[Kind::Postgres, Kind::Sessions, Kind::Standstill, Kind::Stop, Kind::Receiver, Kind::ReceiverPostgres];
    let track = |kinds, least_ms, most_ms| Track { kinds, pause_ms: (least_ms, most_ms) };
    match scenario {
        Scenario::AcceptanceSpread | Scenario::AcceptanceOne => Vec::new(),
        Scenario::Outage => vec![track(&[Kind::Away, Kind::LongAway], 5_000, 15_000)],
        Scenario::Flaky => vec![track(&[Kind::Resets, Kind::FrontDoor, Kind::Slow, Kind::Timeouts], 500, 3_000)],
        Scenario::KillGit => vec![track(&[Kind::Git], 20, 300)],
        Scenario::KillServer => vec![track(&[Kind::Server], 500, 5_000)],
        Scenario::SilentDrops => vec![track(&[Kind::Server], 500, 15_000)],
        Scenario::KillWorker => vec![track(&[Kind::Worker, Kind::Worker, Kind::Freeze], 500, 5_000)],
        Scenario::KillReceiver => vec![track(&[Kind::Receiver, Kind::Receiver, Kind::ReceiverPostgres], 500, 4_000)],
        Scenario::KillPostgres => {
            vec![track(&[Kind::Postgres, Kind::Sessions, Kind::Standstill, Kind::Stop, Kind::Disk], 1_000, 6_000)]
        }
        Scenario::RestartStorm => vec![track(&[Kind::Restart], 100, 1_500)],
        Scenario::Mirror => vec![track(&[Kind::Away, Kind::Timeouts], 2_000, 10_000)],
        Scenario::Race | Scenario::RaceDeletions => vec![track(NETWORK, 1_000, 5_000), track(&[Kind::Git], 200, 2_000)],
        Scenario::Imported => vec![track(&[Kind::Away], 5_000, 15_000), track(&[Kind::Server], 3_000, 10_000)],
        Scenario::Everything => vec![
            track(NETWORK, 1_000, 8_000),
            track(&[Kind::Git], 300, 4_000),
            track(HOST, 3_000, 15_000),
            track(DATABASE_FAULTS, 5_000, 25_000),
        ],
    }
}

fn fault(kind: Kind, rng: &mut SeededRng, left_ms: u64) -> Fault {
    let mut lasting = |least_ms, most_ms| between(rng, (least_ms, most_ms)).min(left_ms);
    match kind {
        Kind::Away => Fault::ReceiverAway { for_ms: 2_000.min(left_ms) },
        Kind::LongAway => Fault::ReceiverAway { for_ms: 120_000.min(left_ms) },
        Kind::Timeouts => Fault::Timeouts { for_ms: lasting(3_000, 15_000), percent: 50 },
        Kind::Resets => Fault::Resets { for_ms: lasting(2_000, 10_000), percent: 50 },
        Kind::Slow => Fault::Slow { for_ms: lasting(2_000, 10_000), by_ms: 100 + rng.below(900) },
        Kind::FrontDoor => Fault::FrontDoor { for_ms: lasting(3_000, 15_000) },
        Kind::Git => Fault::KillGit,
        Kind::Server => Fault::KillServer { tree: rng.one_in(2) },
        Kind::Restart => Fault::RestartServer,
        Kind::Worker => Fault::KillWorker,
        // Often long enough for the worker to be declared dead.
        Kind::Freeze => Fault::FreezeWorker { for_ms: lasting(500, 15_000) },
        Kind::Receiver => Fault::KillReceiver,
        Kind::Postgres => Fault::KillPostgres,
        Kind::Sessions => Fault::CutSessions,
        Kind::Standstill => Fault::FreezePostgres { for_ms: lasting(500, 6_000) },
        Kind::Stop => Fault::StopPostgres { for_ms: lasting(500, 10_000) },
        Kind::ReceiverPostgres => Fault::KillReceiverPostgres,
        Kind::Disk => Fault::FillDisk { for_ms: lasting(2_000, 8_000) },
    }
}

impl Fault {
    /// Its duration, or 0 if it is instantaneous.
    pub fn lasts_ms(self) -> u64 {
        match self {
            Self::ReceiverAway { for_ms }
            | Self::Timeouts { for_ms, .. }
            | Self::Resets { for_ms, .. }
            | Self::Slow { for_ms, .. }
            | Self::FrontDoor { for_ms }
            | Self::FreezeWorker { for_ms }
            | Self::FreezePostgres { for_ms }
            | Self::StopPostgres { for_ms }
            | Self::FillDisk { for_ms } => for_ms,
            _ => 0,
        }
    }

    /// Describes the fault.
    pub fn words(self) -> String {
        match self {
            Self::ReceiverAway { .. } => "the receiver is down".into(),
            Self::Timeouts { percent, .. } => format!("{percent} % of the requests time out"),
            Self::Resets { percent, .. } => format!("{percent} % of the connections are reset"),
            Self::Slow { by_ms, .. } => format!("responses are delayed by {by_ms} ms"),
            Self::FrontDoor { .. } => "gateway errors, and slow, lost or malformed responses".into(),
            Self::KillGit => "a git process is killed".into(),
            Self::KillServer { tree: false } => "serve is killed".into(),
            Self::KillServer { tree: true } => "serve is killed with its git processes".into(),
            Self::RestartServer => "serve is restarted gracefully".into(),
            Self::KillWorker => "a worker is killed".into(),
            Self::FreezeWorker { .. } => "a worker is suspended".into(),
            Self::KillReceiver => "the receiver is killed".into(),
            Self::KillPostgres => "PostgreSQL is killed".into(),
            Self::FreezePostgres { .. } => "PostgreSQL is suspended".into(),
            Self::StopPostgres { .. } => "PostgreSQL is stopped".into(),
            Self::CutSessions => "all database connections are terminated".into(),
            Self::KillReceiverPostgres => "the receiver's PostgreSQL is killed".into(),
            Self::FillDisk { .. } => "PostgreSQL's disk is full".into(),
        }
    }

    /// What it affects.
    pub fn component(self) -> Component {
        match self {
            Self::ReceiverAway { .. }
            | Self::Timeouts { .. }
            | Self::Resets { .. }
            | Self::Slow { .. }
            | Self::FrontDoor { .. } => Component::Network,
            Self::KillGit => Component::Git,
            Self::KillServer { .. } | Self::RestartServer => Component::Server,
            Self::KillWorker | Self::FreezeWorker { .. } => Component::Workers,
            Self::KillReceiver | Self::KillReceiverPostgres => Component::Receiver,
            Self::KillPostgres
            | Self::FreezePostgres { .. }
            | Self::StopPostgres { .. }
            | Self::CutSessions
            | Self::FillDisk { .. } => Component::Postgres,
        }
    }
}

/// A part of the system that faults affect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Component {
    /// The path to the receiver.
    Network,
    /// The git processes.
    Git,
    /// `surehook serve`.
    Server,
    /// The separate workers.
    Workers,
    /// The receiver and its database.
    Receiver,
    /// The sender's database.
    Postgres,
}

impl Component {
    /// In the order of the rows of the report's chart.
    pub const ALL: [Self; 6] = [Self::Network, Self::Git, Self::Server, Self::Workers, Self::Receiver, Self::Postgres];

    /// The label of its row.
    pub fn name(self) -> &'static str {
        match self {
            Self::Network => "network",
            Self::Git => "git",
            Self::Server => "serve",
            Self::Workers => "workers",
            Self::Receiver => "receiver",
            Self::Postgres => "PostgreSQL",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_seed_gives_the_same_plan_and_another_seed_differs() {
        for scenario in Scenario::ALL {
            let plan = Plan::new(scenario, 7, 60_000);
            assert_eq!(plan, Plan::new(scenario, 7, 60_000));
            assert!(!plan.steps.is_empty(), "{scenario:?}");
            assert!(plan.steps.is_sorted_by_key(|step| step.at_ms));
            assert!(plan.steps.iter().all(|step| step.at_ms + step.fault.lasts_ms() <= 60_000), "{scenario:?}");
            let is_drawn = !matches!(scenario, Scenario::AcceptanceSpread | Scenario::AcceptanceOne);
            assert_eq!(plan.steps != Plan::new(scenario, 8, 60_000).steps, is_drawn, "{scenario:?}");
        }
    }
}
