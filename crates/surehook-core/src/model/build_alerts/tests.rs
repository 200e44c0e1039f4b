//! Plays series of misses against the rules, with a health check every 15 seconds.

use super::*;

const CHECK_EVERY_S: usize = 15;
const HOUR: i64 = 3600;

/// What happens to the repository with this number.
#[derive(Clone, Copy)]
enum Step {
    Miss(u128),
    /// A build works, and the missing ones stay.
    Work(u128),
    /// Its missing builds are dismissed.
    Dismiss(u128),
}
use Step::{Dismiss, Miss, Work};

#[derive(Default)]
struct Endpoint {
    alerts: Vec<BuildAlert>,
    misses: Vec<Misses>,
    worked: Vec<(Uuid, Timestamp)>,
    /// The second at which each alert opened, and its number of repositories.
    sent: Vec<(i64, usize)>,
}

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn miss(repository: u128, now: Timestamp) -> Misses {
    Misses {
        repository_id: Uuid::from_u128(repository),
        repository: repository.to_string(),
        alert_id: None,
        builds: 1,
        newest_event_id: Uuid::nil(),
        newest_delivered_at: now,
        first_missed_at: now,
        last_missed_at: now,
        worked_at: None,
    }
}

fn alert(number: usize, missed_at: Timestamp, opened_at: Timestamp) -> BuildAlert {
    BuildAlert {
        alert_id: Uuid::from_u128(number as u128),
        subject: String::new(),
        opened_at,
        missed_at,
        is_open: true,
        is_inherited: false,
    }
}

impl Endpoint {
    fn play(steps: &[(i64, Step)]) -> Self {
        let mut endpoint = Self::default();
        let mut steps = steps.iter().peekable();
        for second in (0..8 * HOUR).step_by(CHECK_EVERY_S) {
            while let Some((time, step)) = steps.next_if(|(time, _)| *time <= second) {
                match *step {
                    Miss(number) => endpoint.misses.push(miss(number, at(second))),
                    Work(number) => endpoint.worked.push((Uuid::from_u128(number), at(*time))),
                    Dismiss(number) => endpoint.misses.retain(|group| group.repository_id.as_u128() != number),
                }
            }
            endpoint.check(at(second));
            if steps.peek().is_none() && endpoint.misses.iter().all(|group| group.alert_id.is_some()) {
                return endpoint;
            }
        }
        panic!("a miss never got an alert");
    }

    fn check(&mut self, now: Timestamp) {
        for group in &mut self.misses {
            let worked = self.worked.iter().filter(|(id, _)| *id == group.repository_id);
            group.worked_at = worked.map(|(_, time)| *time).max();
        }
        join(&self.alerts, &mut self.misses);
        if next_alert_at(&self.alerts, &self.misses).is_some_and(|due_at| due_at <= now) {
            let mut new = alert(self.alerts.len(), now, now);
            for group in self.misses.iter_mut().filter(|group| group.alert_id.is_none()) {
                group.alert_id = Some(new.alert_id);
                new.missed_at = new.missed_at.min(group.first_missed_at);
            }
            self.sent.push((now.as_second(), repositories(&new, &self.misses)));
            self.alerts.push(new);
        }
        for alert in &mut self.alerts {
            alert.is_open &= !is_over(alert, &self.misses);
        }
    }
}

/// 200 repositories miss a build, evenly over this time.
fn outage(start_s: i64, duration_s: i64) -> Vec<(i64, Step)> {
    (0..200_u8).map(|number| (start_s + duration_s * i64::from(number) / 200, Miss(number.into()))).collect()
}

#[test]
fn new_trouble_is_sent_and_known_trouble_is_not() {
    let sent_at = |steps: &[(i64, Step)]| Vec::from_iter(Endpoint::play(steps).sent.iter().map(|(second, _)| *second));
    for (name, steps, expected) in [
        ("the first miss", vec![(0, Miss(1))], vec![0]),
        ("the same repository again", vec![(0, Miss(1)), (60, Miss(1)), (5 * HOUR, Miss(1))], vec![0]),
        ("another repository", vec![(0, Miss(1)), (60, Miss(2))], vec![0, 60]),
        ("after a build has worked", vec![(0, Miss(1)), (20, Work(1)), (60, Miss(1)), (90, Miss(1))], vec![0, 60]),
        ("a build of another repository worked", vec![(0, Miss(1)), (20, Work(2)), (60, Miss(1))], vec![0]),
        ("a build worked before", vec![(0, Work(1)), (15, Miss(1)), (60, Miss(1))], vec![15]),
        ("after a dismissal", vec![(0, Miss(1)), (0, Miss(2)), (20, Dismiss(1)), (60, Miss(1))], vec![0, 60]),
        (
            "five faults in a row",
            vec![(0, Miss(1)), (1, Miss(2)), (16, Miss(3)), (31, Miss(4)), (46, Miss(5))],
            vec![0, 15, 30, 45, 60],
        ),
    ] {
        assert_eq!(sent_at(&steps), expected, "{name}");
    }
    let hourly = Vec::from_iter((0..8_u8).map(|number| (i64::from(number) * HOUR, Miss(number.into()))));
    assert_eq!(sent_at(&hourly), Vec::from_iter(hourly.iter().map(|(second, _)| *second)));
}

#[test]
fn an_outage_of_200_repositories_is_a_few_alerts() {
    for (duration_s, alerts, covered_by_s) in
        [(0, 1, 0), (10, 2, 15), (45, 3, 75), (600, 5, 1875), (HOUR, 9, 2 * HOUR), (3 * HOUR, 10, 4 * HOUR)]
    {
        let sent = Endpoint::play(&outage(0, duration_s)).sent;
        assert_eq!(sent.len(), alerts, "{duration_s} s: {sent:?}");
        assert_eq!(sent.iter().map(|(_, repositories)| repositories).sum::<usize>(), 200, "{duration_s} s");
        assert!(sent.last().unwrap().0 <= covered_by_s, "{duration_s} s: {sent:?}");
    }
}

#[test]
fn an_outage_that_is_over_delays_no_alert() {
    let dismissed = Vec::from_iter((0..200).map(|number| (2000, Dismiss(number))));
    for (name, later, second) in [
        ("a build has worked", vec![(2000, Work(7)), (2100, Miss(7))], 2100),
        ("its builds are dismissed", [dismissed, vec![(2100, Miss(7))]].concat(), 2100),
        ("after a pause", vec![(3900, Miss(500))], 3900),
    ] {
        let sent = Endpoint::play(&[outage(0, 600), later].concat()).sent;
        assert_eq!(sent.last(), Some(&(second, 1)), "{name}: {sent:?}");
    }
}

#[test]
fn a_repository_that_keeps_failing_and_working_is_sent_less_and_less_often() {
    let steps = Vec::from_iter((0..180).flat_map(|minute| [(minute * 60, Miss(1)), (minute * 60 + 30, Work(1))]));
    let sent = Endpoint::play(&steps).sent;
    assert!((7..=13).contains(&sent.len()), "{sent:?}");
}

#[test]
fn an_alert_of_release_0_3_0_takes_the_misses() {
    let inherited = BuildAlert { is_inherited: true, ..alert(1, at(0), at(0)) };
    let mut misses = [miss(1, at(60)), miss(2, at(60))];
    join(std::slice::from_ref(&inherited), &mut misses);
    assert_eq!(next_alert_at(std::slice::from_ref(&inherited), &misses), None);
    assert!(!is_over(&inherited, &misses));
    assert!(is_over(&inherited, &[]));
    assert!(is_over(&alert(2, at(0), at(0)), &misses));
}
