//! Tells a physical clone from its original, by the address at which a process has found it. Pure.
//!
//! A base backup, a snapshot or a provider's branch has the same data and oids as a promoted standby. But a clone always
//! runs on a newly started PostgreSQL, and nearly always has an address of its own. Production can have either:
//!
//! | The address is | PostgreSQL is | As after                      | The process |
//! |----------------|---------------|-------------------------------|-------------|
//! | known          | any           | a restart, a failover         | sends       |
//! | new            | known         | adding a pooler or a DNS name | sends       |
//! | new            | new           | a clone, or a move            | waits       |
//!
//! A process that sends records its addresses and its PostgreSQL. A command records nothing, because the address of a
//! laptop's tunnel would match that of any other.

/// What the database has recorded in `outbox_identity`.
#[derive(Debug, Default)]
pub(super) struct AddressRecord {
    pub(super) addresses: Vec<String>,
    /// A process at one of them has used this PostgreSQL since it started.
    pub(super) is_server_known: bool,
}

/// How the addresses of a process compare with the record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum AddressStatus {
    #[default]
    Recorded,
    /// They lead to the original, and the record lacks one of them, or this PostgreSQL.
    Unrecorded,
    /// They may lead to a clone.
    New,
}

impl AddressRecord {
    /// `own` has one address for each listed host.
    pub(super) fn compare(&self, own: &[String], trusts_new_addresses: bool) -> AddressStatus {
        let known = own.iter().filter(|address| self.addresses.contains(address)).count();
        if self.is_server_known && known == own.len() {
            AddressStatus::Recorded
        } else if self.is_server_known || known > 0 || self.addresses.is_empty() || trusts_new_addresses {
            AddressStatus::Unrecorded
        } else {
            AddressStatus::New
        }
    }
}

#[cfg(test)]
mod tests {
    use super::AddressStatus::{New, Recorded, Unrecorded};
    use super::*;
    use crate::ConnectionSettings;

    #[test]
    fn only_a_new_address_on_a_new_server_may_be_a_clone() {
        let addresses = |url: &str| ConnectionSettings::parse(&format!("postgres://{url}")).unwrap().addresses();
        for (story, recorded, own, is_server_known, expected) in [
            ("a second process", "app@db/shop", "app@db/shop", true, Recorded),
            ("a restart", "app@db/shop", "app@db/shop", false, Unrecorded),
            ("another spelling", "app@db/shop", "app@DB.:5432/shop?sslmode=require", false, Unrecorded),
            ("a rotated login", "app-1:a@db/shop", "app-2:b@db/shop", false, Unrecorded),
            ("a pooler is added", "app@db/shop", "app@pooler:6432/shop", true, Unrecorded),
            ("a standby is listed", "app@db1/shop", "app@db1,db2/shop", true, Unrecorded),
            ("lists that share a host", "app@db1,db2/shop", "app@db3,db2/shop", false, Unrecorded),
            ("lists that share none", "app@db1,db2/shop", "app@db3,db4/shop", false, New),
            ("a clone on another host", "app@db/shop", "app@staging/shop", false, New),
            ("a clone on another port", "app@db/shop", "app@db:5433/shop", false, New),
            ("a clone under the original's name", "app@db/shop", "app@db/shop?hostaddr=10.0.0.2", false, New),
            ("a pooler's alias of a clone", "app@pooler/shop", "app@pooler/staging", false, New),
            ("a branch behind a shared pooler", "app.main@pooler/shop", "app.branch@pooler/shop", false, New),
        ] {
            let record = AddressRecord { addresses: addresses(recorded), is_server_known };
            let own = addresses(own);
            assert_eq!(record.compare(&own, false), expected, "{story}");
            assert_ne!(record.compare(&own, true), New, "{story}, with trust");
            assert_eq!(AddressRecord::default().compare(&own, false), Unrecorded, "{story}, after an upgrade");
        }
    }
}
