//! The durations that tests would otherwise wait for, or that a slow test machine could exceed. They are not settings:
//! no release calls [`Timings::install`].

use std::sync::OnceLock;
use std::time::Duration;

static INSTALLED: OnceLock<Timings> = OnceLock::new();

/// Defines the struct, its defaults and the lookup of a field by name.
macro_rules! timings {
    ($($(#[$meta:meta])* $name:ident = $default:expr,)+) => {
        /// The durations of this process.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub struct Timings {
            $($(#[$meta])* pub $name: Duration,)+
        }

        impl Timings {
            /// The values of a release.
            pub const DEFAULT: Self = Self { $($name: $default,)+ };

            fn field(&mut self, name: &str) -> Option<&mut Duration> {
                match name {
                    $(stringify!($name) => Some(&mut self.$name),)+
                    _ => None,
                }
            }
        }
    };
}

timings! {
    /// A capture that has committed nothing for this long is reported, even if its disk responds.
    capture_stall = Duration::from_mins(5),
    /// A test write to the disk of watched or imported repositories is reported after this long.
    disk_stall = Duration::from_secs(30),
    /// The time that the checks of `doctor` may take together.
    doctor_deadline = Duration::from_secs(8),
    /// The wait before a server first sends a request to its `public_url`.
    public_url_delay = Duration::from_secs(2),
    /// How long a fetched ref update waits for the forge's webhook. Gitea under load has needed over 5 s.
    report_wait = Duration::from_secs(8),
    /// How long retention may take to catch up with overdue partitions before it opens an alert.
    retention_catch_up = Duration::from_hours(1),
    /// A step of the self-check is examined after this long. It is also the time between two failures.
    self_check_stall = Duration::from_secs(10),
    /// The processor time that a template may use, in whole seconds.
    template_processor_time = Duration::from_secs(5),
    /// How long `repo watch` waits for a running server to test the directory.
    watch_test_wait = Duration::from_secs(5),
}

impl Timings {
    /// The installed value, or else the defaults.
    pub fn get() -> &'static Self {
        INSTALLED.get().unwrap_or(&Self::DEFAULT)
    }

    /// Replaces the defaults for the whole process. Only the first call takes effect.
    pub fn install(self) {
        INSTALLED.get_or_init(|| self);
    }

    /// The defaults, changed by `NAME=MILLISECONDS` pairs that are separated by spaces. The last value of a name applies.
    pub fn parse(changes: &str) -> Result<Self, String> {
        let mut timings = Self::DEFAULT;
        for change in changes.split_whitespace() {
            let (name, value) = change.split_once('=').unwrap_or((change, ""));
            let field = timings.field(name).ok_or_else(|| format!("{name} is not a known duration"))?;
            let value_ms = value.parse().map_err(|_| format!("{name} needs a number of milliseconds"))?;
            *field = Duration::from_millis(value_ms);
        }
        Ok(timings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_replace_only_the_named_durations() {
        let expected = Timings { doctor_deadline: Duration::from_millis(250), ..Timings::DEFAULT };
        assert_eq!(Timings::parse("doctor_deadline=1 doctor_deadline=250"), Ok(expected));
        assert_eq!(Timings::parse(""), Ok(Timings::DEFAULT));
    }

    #[test]
    fn a_mistyped_change_is_an_error() {
        assert_eq!(Timings::parse("doctor=1"), Err("doctor is not a known duration".into()));
        assert_eq!(Timings::parse("doctor_deadline=1s"), Err("doctor_deadline needs a number of milliseconds".into()));
    }
}
