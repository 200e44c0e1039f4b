//! Probes the embedded server and creates its databases.

use std::{path::Path, time::Duration};

use surehook_runtime::statement;
use tokio_postgres::{Client, Config, NoTls, error::SqlState};

use super::EmbeddedError;

/// The cluster's superuser, and the only user.
pub(super) const USER: &str = "surehook";
/// The driver's own timeout does not cover the server's first response.
const PROBE_TIMEOUT: Duration = Duration::from_secs(15);

/// The result of a connection attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Readiness {
    /// The server accepts connections.
    Ready,
    /// The server is starting or absent.
    NotYet,
    /// The server is shutting down and waiting for clients to disconnect.
    ShuttingDown,
    /// The server has started, but rejects connections, for example because of `pg_hba.conf`.
    Rejecting,
    /// The socket is open, but the server is frozen or its disk hangs.
    Unresponsive,
}

/// The connection string of a database, for tokio-postgres.
pub(super) fn url(socket: &Path, database: &str) -> String {
    let host = socket.to_string_lossy();
    format!("host={} user={} dbname={}", quoted(&host), quoted(USER), quoted(database))
}

/// Tries to connect.
pub(super) async fn probe(socket: &Path) -> Readiness {
    let attempt = tokio::time::timeout(PROBE_TIMEOUT, connect(socket, "postgres", async |_| Ok(())));
    let Ok(result) = attempt.await else { return Readiness::Unresponsive };
    match result {
        Ok(()) => Readiness::Ready,
        // Startup and shutdown share SQLSTATE 57P03. The message differs, and we set `lc_messages=C`.
        Err(error) if error.as_db_error().is_some_and(|error| error.message().contains("shutting down")) => {
            Readiness::ShuttingDown
        }
        Err(error) if error.code() == Some(&SqlState::TOO_MANY_CONNECTIONS) => Readiness::Ready,
        // Class 57 covers startup, recovery and shutdown.
        Err(error) if error.code().is_some_and(|state| !state.code().starts_with("57")) => Readiness::Rejecting,
        Err(_) => Readiness::NotYet,
    }
}

/// Whether a server has the socket open, whatever its state. This does not wait for a response.
pub(super) async fn is_listening(socket: &Path) -> bool {
    match tokio::net::UnixStream::connect(socket.join(".s.PGSQL.5432")).await {
        Ok(_) => true,
        // The queue of a frozen server's socket is full.
        Err(error) => error.kind() == std::io::ErrorKind::WouldBlock,
    }
}

/// Whether the cluster has this database.
#[expect(clippy::disallowed_methods, reason = "the statement is declared, and the error must be the driver's")]
pub(super) async fn exists(socket: &Path, database: &str) -> Result<bool, EmbeddedError> {
    let found = connect(socket, "postgres", async |client| {
        statement!(FIND_DATABASE = "SELECT 1 FROM pg_database WHERE datname = $1");
        Ok(client.query_opt(FIND_DATABASE.text(), &[&database]).await?.is_some())
    });
    found.await.map_err(|source| EmbeddedError::Database { database: database.to_owned(), source })
}

/// Creates the database. Safe to call concurrently.
#[expect(clippy::disallowed_methods, reason = "the statements are declared, and the error must be the driver's")]
pub(super) async fn create(socket: &Path, database: &str) -> Result<(), EmbeddedError> {
    let made = connect(socket, "postgres", async |client| {
        statement! {
            fn create_database(database: &str) = "CREATE DATABASE {database} ENCODING 'UTF8' TEMPLATE template0",
                database;
            shapes = [create_database("surehook")];
        }
        statement! {
            fn omit_error_details(database: &str) = "ALTER DATABASE {database} SET log_error_verbosity = terse",
                database;
            shapes = [omit_error_details("surehook")];
        }
        match client.batch_execute(create_database(database).text()).await {
            // Another surehook was faster.
            Err(error) if matches!(error.code(), Some(&SqlState::DUPLICATE_DATABASE | &SqlState::UNIQUE_VIOLATION)) => {
                Ok(())
            }
            Err(error) => Err(error),
            // The details of an error can quote a row with secrets. Clients still receive them.
            Ok(()) => client.batch_execute(omit_error_details(database).text()).await,
        }
    });
    made.await.map_err(|source| EmbeddedError::Database { database: database.to_owned(), source })
}

/// Runs `work` on a temporary connection.
async fn connect<T>(
    socket: &Path,
    database: &str,
    work: impl AsyncFnOnce(&Client) -> Result<T, tokio_postgres::Error>,
) -> Result<T, tokio_postgres::Error> {
    let mut config = Config::new();
    config.host_path(socket).user(USER).dbname(database).application_name("surehook start");
    config.connect_timeout(Duration::from_secs(5));
    let (client, mut connection) = config.connect(NoTls).await?;
    let worked = {
        let mut work = std::pin::pin!(work(&client));
        tokio::select! {
            worked = &mut work => worked,
            // The connection broke, and `work` returns the error.
            _ = &mut connection => work.await,
        }
    };
    drop(client);
    let _ = connection.await;
    worked
}

fn quoted(value: &str) -> String {
    format!("'{}'", value.replace('\\', "\\\\").replace('\'', "\\'"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_survives_spaces_and_quotes() {
        let directory = Path::new(r"/tmp/it's a \folder");
        let config: Config = url(directory, "surehook").parse().unwrap();
        assert_eq!(config.get_hosts(), [tokio_postgres::config::Host::Unix(directory.to_owned())]);
        assert_eq!((config.get_user(), config.get_dbname()), (Some("surehook"), Some("surehook")));
    }
}
