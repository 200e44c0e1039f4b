//! The lease that makes one server the active one of its storage, and the fence that keeps the others from capturing.

use std::sync::Arc;

use parking_lot::Mutex;
use surehook_runtime::{
    Database, DatabaseError, Fragment, RunStatement as _, Transaction, fragment, read_row, statement,
};
use uuid::Uuid;

/// A lease lasts this long after its last renewal, by the database's clock.
pub const TERM_S: i32 = 10;
/// The first key of the advisory lock that a server's captures hold. The second is the hash of the storage's id.
const FENCE_LOCK: i32 = 1_936_223_010;
/// Whether the lease `l` has expired. One that ends in the far future was renewed before the database's clock was set back.
const HAS_EXPIRED: &str = "l.expires_at NOT BETWEEN now() AND now() + interval '3 minutes'";

/// This server's view of its storage's lease. The database decides, so the view can lag. Clones share it.
#[derive(Clone, Debug)]
pub struct Lease {
    pub(crate) storage_id: Uuid,
    /// Unlike an epoch, it is never reused after the database has been restored.
    pub(crate) server_id: Uuid,
    /// `None` on a standby.
    epoch: Arc<Mutex<Option<i64>>>,
}

/// What a server records when it becomes active.
pub struct Candidate {
    pub host: String,
    /// The host and the process.
    pub node: String,
    pub root: Vec<u8>,
    pub public_url: String,
    /// Identifies the file that the server keeps locked. A copy of it has another identity.
    pub directory: Option<String>,
    /// Identifies the process among those of all machines.
    pub process: Option<String>,
}

/// The leases that a server may take, besides a released one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Takeover {
    None,
    Expired,
    /// Also one that was taken in the same directory, where no other server is running.
    Restart,
}

/// A server that waits for a lease.
pub struct Standby {
    pub node: String,
    pub active_node: String,
}

impl Lease {
    pub fn new(storage_id: Uuid) -> Self {
        Self { storage_id, server_id: Uuid::new_v4(), epoch: Arc::default() }
    }

    pub fn epoch(&self) -> Option<i64> {
        *self.epoch.lock()
    }

    pub fn is_active(&self) -> bool {
        self.epoch().is_some()
    }

    pub fn set_epoch(&self, epoch: Option<i64>) {
        *self.epoch.lock() = epoch;
    }

    /// Whether another server holds the lease, and has renewed it in time.
    pub async fn is_held_by_another(&self, database: &Database) -> Result<bool, DatabaseError> {
        statement!(
            FIND_OTHER_HOLDER = "
            SELECT FROM storage_leases AS l WHERE storage_id = $1 AND server_id <> $2 AND NOT ({HAS_EXPIRED})",
            HAS_EXPIRED
        );
        Ok(database
            .session()
            .await?
            .fetch_optional(&FIND_OTHER_HOLDER, &[&self.storage_id, &self.server_id])
            .await?
            .is_some())
    }

    /// Takes the lease if it is free, and returns the new epoch. Otherwise writes nothing.
    pub async fn acquire(
        &self,
        database: &Database,
        candidate: &Candidate,
        takeover: Takeover,
    ) -> Result<Option<i64>, DatabaseError> {
        /// Whether this server may take the lease `l`. The parameters are those of `ACQUIRE_LEASE`.
        const IS_FREE: Fragment = fragment!(
            "(l.server_id IS NULL OR l.server_id = $2 OR $6 AND l.directory = $4 OR $7 AND {HAS_EXPIRED}) IS TRUE",
            HAS_EXPIRED
        );
        statement!(ACQUIRE_LEASE = include_str!("sql/leases_acquire.sql"), IS_FREE);
        let Candidate { host, node, root, public_url, directory, process } = candidate;
        let is_restart = takeover == Takeover::Restart;
        let takes_expired = takeover != Takeover::None;
        let storage = &self.storage_id;
        let server = &self.server_id;
        let session = database.session().await?;
        session
            .fetch_optional_value(
                &ACQUIRE_LEASE,
                &[
                    storage,
                    server,
                    node,
                    directory,
                    &TERM_S,
                    &is_restart,
                    &takes_expired,
                    host,
                    root,
                    public_url,
                    process,
                ],
            )
            .await
    }

    /// Aborts the captures that passed the fence in an earlier epoch. A frozen server would keep their rows locked.
    pub async fn abort_captures(&self, database: &Database) -> Result<(), DatabaseError> {
        statement!(
            ABORT_CAPTURES = "
            SELECT pg_terminate_backend(pid, 1000) FROM pg_locks
             WHERE locktype = 'advisory' AND classid = $1::integer::oid AND objid = hashtext($2::uuid::text)::oid
               AND database = (SELECT oid FROM pg_database WHERE datname = current_database())"
        );
        database.session().await?.run(&ABORT_CAPTURES, &[&FENCE_LOCK, &self.storage_id]).await.map(drop)
    }

    /// Extends the lease of this epoch, even after it has expired. Returns false if another server has taken it.
    pub async fn renew(&self, database: &Database, epoch: i64) -> Result<bool, DatabaseError> {
        statement!(
            RENEW_LEASE = "
            UPDATE storage_leases SET expires_at = now() + $4::integer * interval '1 second'
             WHERE storage_id = $1 AND server_id = $2 AND epoch = $3"
        );
        let session = database.session().await?;
        Ok(session.run(&RENEW_LEASE, &[&self.storage_id, &self.server_id, &epoch, &TERM_S]).await? == 1)
    }

    /// Whether the database confirms that this server is active.
    pub async fn is_held(&self, database: &Database) -> Result<bool, DatabaseError> {
        statement!(
            FIND_OWN_LEASE = "SELECT FROM storage_leases WHERE storage_id = $1 AND server_id = $2 AND epoch = $3"
        );
        let epoch = self.epoch();
        let session = database.session().await?;
        Ok(session.fetch_optional(&FIND_OWN_LEASE, &[&self.storage_id, &self.server_id, &epoch]).await?.is_some())
    }

    /// Lets [`Self::abort_captures`] find this transaction. It must precede every other lock. Also limits the
    /// transaction's lock waits.
    pub async fn enter_fence(&self, transaction: &Transaction<'_>) -> Result<(), DatabaseError> {
        statement!(
            ENTER_FENCE = "
            SELECT set_config('lock_timeout', $3, true),
                   pg_advisory_xact_lock_shared($1::integer, hashtext($2::uuid::text))"
        );
        transaction
            .run(&ENTER_FENCE, &[&FENCE_LOCK, &self.storage_id, &crate::repositories::cursors::LOCK_TIMEOUT])
            .await
            .map(drop)
    }

    /// Whether this server may capture a repository whose row it has locked.
    pub async fn covers(&self, transaction: &Transaction<'_>, id: Uuid) -> Result<bool, DatabaseError> {
        statement!(
            FIND_LEASE_OF_REPOSITORY = "
            SELECT FROM storage_leases JOIN repositories USING (storage_id)
             WHERE repository_id = $1 AND server_id = $2 AND epoch = $3"
        );
        let epoch = self.epoch();
        Ok(transaction.fetch_optional(&FIND_LEASE_OF_REPOSITORY, &[&id, &self.server_id, &epoch]).await?.is_some())
    }

    /// Records a heartbeat of a standby, and deletes the rows of standbys that were killed.
    pub async fn stand_by(&self, database: &Database, node: &str) -> Result<(), DatabaseError> {
        statement!(
            RECORD_STANDBY = "
            WITH killed AS (DELETE FROM storage_standbys WHERE server_id <> $1 AND seen_at < now() - interval '1 hour')
            INSERT INTO storage_standbys (server_id, storage_id, node) VALUES ($1, $2, $3)
                ON CONFLICT (server_id) DO UPDATE SET seen_at = now()"
        );
        database.session().await?.run(&RECORD_STANDBY, &[&self.server_id, &self.storage_id, &node]).await.map(drop)
    }

    /// Whether another server is ready to take the lease.
    pub async fn has_standby(&self, database: &Database) -> Result<bool, DatabaseError> {
        statement!(
            CHECK_STANDBY = "
            SELECT EXISTS (SELECT FROM storage_standbys
                            WHERE storage_id = $1 AND server_id <> $2 AND seen_at > now() - interval '15 seconds')"
        );
        database.session().await?.fetch_value(&CHECK_STANDBY, &[&self.storage_id, &self.server_id]).await
    }

    /// Ends the lease or the wait for it. Idempotent.
    pub async fn release(&self, database: &Database) -> Result<(), DatabaseError> {
        statement!(
            RELEASE_LEASE = "
            WITH standby AS (DELETE FROM storage_standbys WHERE server_id = $2)
            UPDATE storage_leases SET server_id = NULL, expires_at = now() WHERE storage_id = $1 AND server_id = $2"
        );
        database.session().await?.run(&RELEASE_LEASE, &[&self.storage_id, &self.server_id]).await.map(drop)
    }
}

/// The process that holds a storage's lease, if it serves the storage from `root`.
pub async fn holder_at(database: &Database, storage_id: Uuid, root: &[u8]) -> Result<Option<String>, DatabaseError> {
    statement!(
        FIND_HOLDER = "
        SELECT process FROM storage_leases JOIN storages USING (storage_id)
         WHERE storage_id = $1 AND root = $2 AND process IS NOT NULL"
    );
    database.session().await?.fetch_optional_value(&FIND_HOLDER, &[&storage_id, &root]).await
}

/// Ends the lease of a process that no longer exists.
pub async fn release_of(database: &Database, storage_id: Uuid, process: &str) -> Result<(), DatabaseError> {
    statement!(
        RELEASE_LEASE_OF_PROCESS = "
        UPDATE storage_leases SET server_id = NULL, expires_at = now() WHERE storage_id = $1 AND process = $2"
    );
    database.session().await?.run(&RELEASE_LEASE_OF_PROCESS, &[&storage_id, &process]).await.map(drop)
}

/// Ends the leases in a restored dump, whose holders use another database.
pub async fn release_all(database: &Database) -> Result<(), DatabaseError> {
    statement!(
        RELEASE_ALL_LEASES = "
        WITH standbys AS (DELETE FROM storage_standbys) UPDATE storage_leases SET server_id = NULL, expires_at = now()"
    );
    database.session().await?.run(&RELEASE_ALL_LEASES, &[]).await.map(drop)
}

/// The standbys that are running.
pub async fn standbys(database: &Database) -> Result<Vec<Standby>, DatabaseError> {
    statement!(
        LIST_STANDBYS = "
        SELECT s.node, l.node AS active_node FROM storage_standbys AS s JOIN storage_leases AS l USING (storage_id)
         WHERE s.seen_at > now() - interval '15 seconds' ORDER BY s.node"
    );
    let rows = database.session().await?.fetch_all(&LIST_STANDBYS, &[]).await?;
    rows.iter().map(|row| Ok(read_row!(row => Standby { node, active_node }))).collect()
}
