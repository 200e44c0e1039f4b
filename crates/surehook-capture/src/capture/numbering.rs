//! Decides from the marks on disk whether sequence numbers continue, and whether the database was restored. Pure.
//!
//! The two decisions need different evidence. A new epoch is harmless, so it starts whenever a number may have been
//! used. Reporting a restore makes a 409 response count as delivered, so it requires proof of a lost commit.

use surehook_core::model::repositories::cursor::HighWater;

use super::reservation::Reservation;

/// How to number the next events of a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Numbering {
    Continue,
    /// The next numbers may have been used, but a rollback or a crash would leave the same marks.
    NewEpoch,
    /// The database has lost committed events. This also starts a new epoch.
    Restored {
        lost_events: i64,
    },
}

impl Numbering {
    /// Judges by the high-water mark alone, which is written only after a commit.
    pub(super) fn from_mark(committed: HighWater, mark: Option<HighWater>) -> Self {
        match mark {
            Some(mark) if mark.epoch != committed.epoch || mark.sequence > committed.sequence => {
                Self::Restored { lost_events: mark.sequence - committed.sequence }
            }
            _ => Self::Continue,
        }
    }

    /// Judges by both marks. `is_honoured` is the result of [`Reservation::arrange`].
    pub(super) fn from_reservation(
        committed: HighWater,
        mark: Option<HighWater>,
        reservation: &Reservation,
        is_reserved_order: bool,
    ) -> Self {
        let reserved_events = reservation.last().sequence - committed.sequence;
        match Self::from_mark(committed, mark) {
            // The last transaction started an epoch and committed, but its mark was not written.
            Self::Restored { lost_events: ..=0 } if reservation.last() == committed => Self::NewEpoch,
            Self::Restored { lost_events } => Self::Restored { lost_events: lost_events.max(reserved_events) },
            _ if reservation.committed_before() > committed.sequence => Self::Restored { lost_events: reserved_events },
            _ if is_reserved_order => Self::Continue,
            _ => Self::NewEpoch,
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::Numbering::{Continue, NewEpoch, Restored};
    use super::*;

    #[test]
    fn only_a_lost_commit_counts_as_a_restore() {
        let at = |sequence, epoch| HighWater { sequence, epoch: Uuid::from_u128(epoch) };
        for (case, mark, reserved, is_reserved_order, expected) in [
            ("up to date", at(5, 1), at(5, 1), true, Continue),
            ("repeated rollback", at(5, 1), at(6, 1), true, Continue),
            ("unrepeatable rollback", at(5, 1), at(6, 1), false, NewEpoch),
            ("rollback of a new epoch", at(5, 1), at(6, 2), false, NewEpoch),
            ("crash after starting an epoch", at(4, 0), at(5, 1), true, NewEpoch),
            ("restore", at(6, 1), at(6, 1), true, Restored { lost_events: 1 }),
            ("restore with a late mark", at(7, 1), at(8, 1), false, Restored { lost_events: 3 }),
            ("restore without a mark", at(5, 1), at(7, 1), false, Restored { lost_events: 2 }),
            ("restore of an older epoch", at(6, 2), at(6, 2), false, Restored { lost_events: 1 }),
            ("restore with a stale reservation", at(7, 1), at(5, 1), true, Restored { lost_events: 2 }),
        ] {
            let reservation = Reservation::new(reserved, &[Uuid::nil()]);
            assert_eq!(
                Numbering::from_reservation(at(5, 1), Some(mark), &reservation, is_reserved_order),
                expected,
                "{case}"
            );
        }
    }
}
