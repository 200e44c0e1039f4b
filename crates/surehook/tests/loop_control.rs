//! Steps the periodic tasks of a test's processes, and overrides their intervals. Crash points stay disabled.
//!
//! The runtime's `supervision/periodic/remote_control.rs` is the other side, and describes the protocol.

use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use surehook_testkit::{DEADLINE, try_eventually};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::world::World;

impl World {
    /// Enables the other two methods for the processes started from now on.
    pub(crate) fn enable_loop_control(&mut self) {
        let directory = self.control_directory();
        std::fs::create_dir(&directory).unwrap();
        self.environment.push(("LOOP_CONTROL", directory));
    }

    /// Overrides the interval of a task in running and future processes, also in a wait that has begun.
    pub(crate) fn set_loop_interval(&self, name: &str, interval: Duration) {
        let new = self.control_directory().join("new");
        std::fs::write(&new, interval.as_millis().to_string()).unwrap();
        std::fs::rename(new, self.control_directory().join(format!("{name}.interval_ms"))).unwrap();
        for socket in self.control_sockets() {
            // The socket of a killed process refuses the connection.
            let Ok(mut stream) = std::os::unix::net::UnixStream::connect(socket) else { continue };
            stream.set_read_timeout(Some(DEADLINE)).unwrap();
            stream.write_all(b"reload\n").unwrap();
            stream.read_to_string(&mut String::new()).unwrap();
        }
    }

    /// Starts an iteration of a task in every process that runs it, and waits until they have finished. If no process
    /// runs the task yet, waits for one.
    pub(crate) async fn run_loop(&self, name: &str) {
        let run_everywhere = async || {
            let mut has_run = false;
            for socket in self.control_sockets() {
                has_run |= request_run(&socket, name).await.is_ok_and(|response| response == "finished\n");
            }
            has_run.then_some(())
        };
        let finished = try_eventually(DEADLINE, run_everywhere).await;
        assert!(finished.is_some(), "the {name} loop did not run:\n{}", self.log());
    }

    fn control_directory(&self) -> PathBuf {
        self.data().join("loops")
    }

    fn control_sockets(&self) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.control_directory()).expect("call enable_loop_control first");
        let paths = entries.map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension().is_some_and(|extension| extension == "sock")).collect()
    }
}

async fn request_run(socket: &Path, name: &str) -> std::io::Result<String> {
    let mut stream = tokio::net::UnixStream::connect(socket).await?;
    stream.write_all(format!("run {name}\n").as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}
