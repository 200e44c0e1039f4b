//! The limits of the Git server.

use std::time::Duration;

/// Every limit of the Git server, with defaults for a machine that serves a team.
#[derive(Clone, Debug)]
pub struct GitHttpSettings {
    /// Most concurrent Git processes for clones and fetches.
    pub fetches_max: usize,
    /// Most concurrent Git processes for pushes. The limit is separate so that clones cannot starve pushes.
    pub pushes_max: usize,
    /// How long a request waits for a process slot before it gets a 503. A fetch waits longer while others make progress.
    pub slot_wait_max: Duration,
    /// How long a push waits for maintenance or a conflicting push.
    pub lock_wait_max: Duration,
    /// Largest packfile of one push; git refuses a larger one and the client sees why.
    pub pack_bytes_max: u64,
    /// Largest request of a fetch, after decompression.
    pub fetch_request_bytes_max: u64,
    /// Most ref updates in one push.
    pub refs_per_push_max: usize,
    /// Longest name of a ref that may be pushed, in bytes.
    pub ref_name_bytes_max: usize,
    /// Most bytes of push options in one push.
    pub push_option_bytes_max: usize,
    /// How long a client may send nothing in the middle of a request.
    pub body_idle_max: Duration,
    /// How long a client may stop reading a response.
    pub client_stall_max: Duration,
    /// How long to keep reading a request after Git has closed its input, so that the client gets the response.
    pub drain_max: Duration,
    /// The interval between keepalive packets while a push is being captured.
    pub keepalive_every: Duration,
    /// How long the report of a push is held back for its capture.
    pub hold_max: Duration,
    /// How long a Git process may take to exit after SIGTERM, capped at a quarter of the grace period.
    pub terminate_wait: Duration,
}

impl Default for GitHttpSettings {
    fn default() -> Self {
        Self {
            fetches_max: 32,
            pushes_max: 32,
            slot_wait_max: Duration::from_secs(30),
            lock_wait_max: Duration::from_secs(30),
            pack_bytes_max: 10 * 1024 * 1024 * 1024,
            fetch_request_bytes_max: 64 * 1024 * 1024,
            refs_per_push_max: 100_000,
            ref_name_bytes_max: 1_000,
            push_option_bytes_max: 64 * 1024,
            body_idle_max: Duration::from_secs(300),
            client_stall_max: Duration::from_secs(300),
            drain_max: Duration::from_secs(120),
            keepalive_every: Duration::from_secs(5),
            hold_max: Duration::from_secs(20),
            terminate_wait: Duration::from_secs(5),
        }
    }
}
