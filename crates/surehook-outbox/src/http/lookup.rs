//! Resolves host names on a limited number of threads, with one lookup at a time for each name.
//!
//! A lookup cannot be cancelled. On the runtime's blocking threads, a receiver whose name server hangs would take the
//! threads that files and database connections need, and their stacks would exceed the process's memory.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use surehook_runtime::memory::connections_max;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

const THREADS_MAX: usize = 512;
const CONNECTIONS_PER_THREAD: usize = 4;
const STACK_BYTES: usize = 256 * 1024;

type Addresses = io::Result<Vec<SocketAddr>>;
/// It is `None` until the lookup ends.
type Outcome = watch::Receiver<Option<Addresses>>;

struct Resolver {
    look_up: fn(&str) -> Addresses,
    threads: Arc<Semaphore>,
    running: Arc<Mutex<HashMap<String, Outcome>>>,
}

pub(super) async fn resolve(host: &str, port: u16) -> Addresses {
    static SYSTEM: LazyLock<Resolver> = LazyLock::new(|| {
        let threads_max = (connections_max() / CONNECTIONS_PER_THREAD).min(THREADS_MAX);
        Resolver::new(threads_max, |host| Ok((host, 0).to_socket_addrs()?.collect()))
    });
    let host = host.trim_matches(['[', ']']);
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    let mut addresses = SYSTEM.resolve(host).await?;
    for address in &mut addresses {
        address.set_port(port);
    }
    Ok(addresses)
}

impl Resolver {
    fn new(threads_max: usize, look_up: fn(&str) -> Addresses) -> Self {
        Self { look_up, threads: Arc::new(Semaphore::new(threads_max)), running: Arc::default() }
    }

    async fn resolve(&self, host: &str) -> Addresses {
        let running = self.running.lock().get(host).cloned();
        let mut outcome = match running {
            Some(outcome) => outcome,
            None => self.start(host, Arc::clone(&self.threads).acquire_owned().await.map_err(io::Error::other)?)?,
        };
        let found = outcome.wait_for(Option::is_some).await.map_err(io::Error::other)?;
        match &*found {
            Some(Ok(addresses)) => Ok(addresses.clone()),
            Some(Err(error)) => Err(copy_of(error)),
            None => unreachable!("the lookup has ended"),
        }
    }

    /// Starts a lookup, unless another request has done so meanwhile.
    fn start(&self, host: &str, permit: OwnedSemaphorePermit) -> io::Result<Outcome> {
        let mut running = self.running.lock();
        if let Some(outcome) = running.get(host) {
            return Ok(outcome.clone());
        }
        let (sender, outcome) = watch::channel(None);
        let all = Arc::clone(&self.running);
        let look_up = self.look_up;
        let name = host.to_owned();
        // The thread is not joined, because a name server that hangs must not delay a shutdown.
        std::thread::Builder::new().name("lookup".into()).stack_size(STACK_BYTES).spawn(move || {
            let found = look_up(&name);
            all.lock().remove(&name);
            sender.send_replace(Some(found));
            drop(permit);
        })?;
        running.insert(host.to_owned(), outcome.clone());
        Ok(outcome)
    }
}

fn copy_of(error: &io::Error) -> io::Error {
    match error.raw_os_error() {
        Some(code) => io::Error::from_raw_os_error(code),
        None => io::Error::new(error.kind(), error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_name_that_hangs_takes_one_of_the_limited_threads() {
        static NAME_SERVER: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
        let resolver = Resolver::new(2, |host| {
            let _response = host.starts_with("hanging").then(|| NAME_SERVER.blocking_lock());
            Err(io::Error::other(host.to_owned()))
        });
        let outage = NAME_SERVER.lock().await;
        for _ in 0..10 {
            assert!(resolver.resolve("hanging").now_or_never().is_none());
        }
        assert_eq!(resolver.resolve("other").await.unwrap_err().to_string(), "other");
        for number in 0..10 {
            assert!(resolver.resolve(&format!("hanging-{number}")).now_or_never().is_none());
        }
        assert!(resolver.running.lock().len() <= 2);
        drop(outage);
        assert_eq!(resolver.resolve("hanging").await.unwrap_err().to_string(), "hanging");
    }
}
