//! Sends a deploy hook only the newest good update of each ref.
//!
//! ```text
//! push ─► delivery ─► gate ─► request
//!             ▲        │ ▲
//!  queues it  │   asks ▼ │ admits
//!    again    └───── decider ◄─ statuses, builds, the ref on disk
//! ```
//!
//! - `gate` is asked by a worker before every request, and is the only place that admits one. It needs only the database.
//! - `decider` runs on the repository's server. It stores the one update that a ref may send, which `candidate` finds by
//!   the rules in core's `model/deployments`, and queues that update's withheld webhooks again.
//! - `selection` checks for both that the endpoint still selects a push. `tags` compares a tag with the hook's.
//! - `proof` holds a candidate that has passed while it lacks what core's `model/proof` requires.
//! - `rollback` sends a forced redelivery or replay past the gate.
//! - `facts` has what the outcome of an update needs, and `task` runs the decider.

mod candidate;
mod decider;
mod facts;
mod gate;
mod proof;
mod rollback;
mod selection;
pub(crate) mod sql;
mod tags;
mod task;

pub use self::decider::decide_due;
pub(crate) use self::facts::read_facts;
pub use self::gate::DeploymentGate;
pub(crate) use self::rollback::{if_queued, roll_back};
pub use self::task::Deployments;
