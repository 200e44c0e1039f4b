//! The idle connections of a pool, with a limit for each origin and one for all.

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;
use std::time::{Duration, Instant};

/// A connection that has been idle for this long is closed.
const IDLE_MAX: Duration = Duration::from_secs(30);
const PER_ORIGIN_MAX: usize = 256;

pub(super) struct IdleConnections<Origin, Connection> {
    /// Each with the time of its last use, the oldest first.
    by_origin: HashMap<Origin, VecDeque<(Instant, Connection)>>,
    count: usize,
    count_max: usize,
}

impl<Origin: Clone + Eq + Hash, Connection> IdleConnections<Origin, Connection> {
    pub(super) fn new(count_max: usize) -> Self {
        Self { by_origin: HashMap::new(), count: 0, count_max }
    }

    pub(super) fn origins(&self) -> impl Iterator<Item = &Origin> {
        self.by_origin.keys()
    }

    pub(super) fn contains(&self, origin: &Origin) -> bool {
        self.by_origin.contains_key(origin)
    }

    /// Keeps a connection. At the total limit, it displaces the one that has been idle longest.
    pub(super) fn put(&mut self, origin: &Origin, connection: Connection) {
        let idle = (Instant::now(), connection);
        match self.by_origin.get_mut(origin) {
            Some(kept) if kept.len() >= PER_ORIGIN_MAX => return,
            Some(kept) => kept.push_back(idle),
            None => {
                self.by_origin.insert(origin.clone(), VecDeque::from([idle]));
            }
        }
        self.count += 1;
        if self.count > self.count_max {
            self.close_oldest();
        }
    }

    /// Takes the connection that was used last, unless it has expired.
    pub(super) fn take(&mut self, origin: &Origin) -> Option<Connection> {
        let (since, connection) = self.by_origin.get_mut(origin)?.pop_back()?;
        self.count -= 1;
        (since.elapsed() < IDLE_MAX).then_some(connection)
    }

    pub(super) fn close_expired(&mut self) {
        self.by_origin.retain(|_, kept| {
            kept.retain(|(since, _)| since.elapsed() < IDLE_MAX);
            !kept.is_empty()
        });
        self.count = self.by_origin.values().map(VecDeque::len).sum();
    }

    fn close_oldest(&mut self) {
        self.by_origin.retain(|_, kept| !kept.is_empty());
        if let Some(kept) = self.by_origin.values_mut().min_by_key(|kept| kept[0].0) {
            kept.pop_front();
            self.count -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;

    #[test]
    fn idle_connections_of_all_origins_have_one_limit() {
        let connection = Rc::new(());
        let mut idle = IdleConnections::new(10);
        for origin in 1..=1000 {
            let busy = idle.take(&0);
            assert_eq!(busy.is_some(), origin > 1, "an origin in use keeps its connection");
            idle.put(&0, busy.unwrap_or_else(|| Rc::clone(&connection)));
            idle.put(&origin, Rc::clone(&connection));
        }
        assert_eq!(Rc::strong_count(&connection) - 1, 10);
        assert!(idle.origins().count() <= 11);
    }
}
