//! The parsed responses of one connection, for conditional requests. Their number and their size are limited.

use std::any::Any;
use std::collections::HashMap;
use std::fmt::{self, Debug, Write as _};
use std::time::Instant;

use http::HeaderValue;

/// Enough for the longest listing, and the statuses of as many commits.
const ENTRIES_MAX: usize = 1000;
const BYTES_MAX: usize = 32 * 1024 * 1024;
/// A larger page is requested again each time, so that a flood of statuses does not displace the listing.
const ENTRY_BYTES_MAX: usize = 256 * 1024;

/// By route.
#[derive(Default)]
pub(super) struct Cache(HashMap<String, Entry>);

struct Entry {
    etag: HeaderValue,
    page: Box<dyn Any + Send + Sync>,
    bytes: usize,
    used_at: Instant,
}

impl Cache {
    pub(super) fn get<T: Clone + 'static>(&mut self, route: &str) -> Option<(HeaderValue, T)> {
        let entry = self.0.get_mut(route)?;
        entry.used_at = Instant::now();
        Some((entry.etag.clone(), entry.page.downcast_ref::<T>()?.clone()))
    }

    /// Displaces the entries that were used longest ago.
    pub(super) fn insert<T: Clone + Send + Sync + 'static>(
        &mut self,
        route: &str,
        etag: &HeaderValue,
        page: &T,
        page_bytes: usize,
    ) {
        self.0.remove(route);
        let bytes = page_bytes + etag.len();
        // The header shares the buffer of the whole response.
        let Ok(etag) = HeaderValue::from_bytes(etag.as_bytes()) else { return };
        if bytes <= ENTRY_BYTES_MAX {
            self.0
                .insert(route.to_owned(), Entry { etag, page: Box::new(page.clone()), bytes, used_at: Instant::now() });
        }
        while self.0.len() > ENTRIES_MAX || self.0.values().map(|entry| entry.bytes).sum::<usize>() > BYTES_MAX {
            let oldest = self.0.values().map(|entry| entry.used_at).min();
            self.0.retain(|_, entry| Some(entry.used_at) > oldest);
        }
    }
}

/// Estimates the memory of a parsed value by the length of its debug output, which includes all its text.
pub(super) fn approximate_bytes(value: &impl Debug) -> usize {
    struct Length(usize);

    impl fmt::Write for Length {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            self.0 += text.len();
            Ok(())
        }
    }

    let mut length = Length(0);
    // Counting cannot fail.
    let _ = write!(length, "{value:?}");
    length.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cached_responses_are_limited_by_their_size() {
        let etag = HeaderValue::from_static("");
        let mut cache = Cache::default();
        cache.insert("oversized", &etag, &0_usize, ENTRY_BYTES_MAX + 1);
        assert!(cache.get::<usize>("oversized").is_none());
        let fitting = BYTES_MAX / ENTRY_BYTES_MAX;
        for number in 0..=fitting {
            cache.insert(&number.to_string(), &etag, &number, ENTRY_BYTES_MAX);
        }
        assert!(cache.get::<usize>("0").is_none());
        assert_eq!(cache.get::<usize>(&fitting.to_string()), Some((etag, fitting)));
    }
}
