//! Nodes whose clocks are ten minutes off: nothing that is decided, and nothing that a receiver checks, goes by them.
//!
//! The library below is put before the C library's clock in the processes under test alone. The monotonic clock is left.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use surehook_testkit::receiver::{MockResponse, Receiver};

use super::fleet::Fleet;

const SHIFT: &str = r#"
#define _GNU_SOURCE
#include <errno.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>
static long shift(void) {
    char target[32] = "";
    const char *s = getenv("CLOCK_SHIFT_S"), *link = getenv("CLOCK_SHIFT_LINK");
    int saved = errno;
    if (link && readlink(link, target, sizeof target - 1) > 0) s = target;
    errno = saved;
    return s ? atol(s) : 0;
}
int clock_gettime(clockid_t clock, struct timespec *t) {
    int result = syscall(SYS_clock_gettime, clock, t);
    if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE) t->tv_sec += shift();
    return result;
}
int gettimeofday(struct timeval *restrict t, void *restrict zone) {
    struct timespec now;
    (void)zone;
    clock_gettime(CLOCK_REALTIME, &now);
    t->tv_sec = now.tv_sec;
    t->tv_usec = now.tv_nsec / 1000;
    return 0;
}
time_t time(time_t *t) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (t) *t = now.tv_sec;
    return now.tv_sec;
}
"#;

/// Builds a library that shifts the clock by `CLOCK_SHIFT_S`, or by the target of the symbolic link `CLOCK_SHIFT_LINK`.
pub(crate) fn shift_library(directory: &Path) -> PathBuf {
    let source = directory.join("shift.c");
    let library = directory.join("shift.so");
    std::fs::write(&source, SHIFT).unwrap();
    let compiler = std::env::var_os("CC").unwrap_or_else(|| "cc".into());
    let built = Command::new(compiler).args(["-shared", "-fPIC", "-O1", "-o"]).args([&library, &source]).status();
    assert!(built.unwrap().success());
    library
}

/// How far the clock of a process with this environment is ahead of ours.
fn seen_by_a_process(environment: &[(&str, &str)]) -> i64 {
    let date = |environment: &[(&str, &str)]| {
        let output = Command::new("date").arg("+%s").envs(environment.iter().copied()).output().unwrap();
        String::from_utf8(output.stdout).unwrap().trim().parse::<i64>().unwrap()
    };
    date(environment) - date(&[])
}

#[tokio::test]
async fn clock_skew_of_ten_minutes_affects_no_retry_timestamp_or_takeover() {
    let fleet = Fleet::new().await;
    let library = shift_library(fleet.world.data());
    let library = library.to_str().unwrap();
    let (ahead, behind) =
        ([("LD_PRELOAD", library), ("CLOCK_SHIFT_S", "600")], [("LD_PRELOAD", library), ("CLOCK_SHIFT_S", "-600")]);
    assert!((590..=610).contains(&seen_by_a_process(&ahead)) && (-610..=-590).contains(&seen_by_a_process(&behind)));

    // Each first try is refused for a while, so that there are retries to be scheduled.
    let mut tries: HashMap<String, usize> = HashMap::new();
    let receiver = Receiver::start(move |request| {
        let tries = tries.entry(request.text().to_owned()).or_default();
        *tries += 1;
        MockResponse::status(if tries.is_multiple_of(3) { 200 } else { 503 })
    })
    .await;
    fleet.endpoint(&receiver.url("/"), Duration::from_secs(30)).await;
    let mut workers = [fleet.worker_with(&ahead), fleet.worker_with(&behind), fleet.worker()];
    fleet.alive(3).await;
    assert!(fleet.log().contains("delivering"));
    let database_time = async || fleet.count("SELECT extract(epoch FROM clock_timestamp())::bigint").await;
    let begun = database_time().await;
    // A retry scheduled by a local clock would be ten minutes late, and the backlog would not drain.
    // Two workers can finish a backlog without the third.
    let mut rounds = 0;
    while fleet.count("SELECT count(DISTINCT worker) FROM outbox_attempts").await < 3 {
        rounds += 1;
        assert!(rounds <= 10, "a worker makes no attempts:\n{}", fleet.world.log_tail());
        fleet.backlog(60, 3).await;
        fleet.drained().await;
    }
    fleet.assert_all_published(rounds * 180).await;
    fleet.assert_no_takeover().await;

    let now = database_time().await;
    for request in receiver.requests() {
        let stamp: i64 = request.header("webhook-timestamp").unwrap().parse().unwrap();
        assert!((begun - 60..=now + 5).contains(&stamp), "{stamp} is not the database's time, {now}");
    }
    let strange = "SELECT count(*) FROM outbox_attempts WHERE started_at NOT BETWEEN created_at - interval '1 minute' AND created_at";
    assert_eq!(fleet.count(strange).await, 0, "attempts bear the database's time");

    // A takeover depends on the heartbeat counter and elapsed time, not on the wall clock.
    receiver.respond_to_all(MockResponse::Hang);
    workers[2].signal("STOP");
    fleet.until("SELECT count(*) FROM outbox_workers", 2).await;
    workers[2].signal("CONT");
    fleet.alive(3).await;
    for worker in &mut workers {
        worker.signal("TERM");
        assert_eq!(worker.ended().await, Some(0));
    }
}
