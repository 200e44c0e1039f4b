//! Keeps default privileges, which are meant for an application's objects, off those that surehook creates.
//!
//! On a host such as Supabase, they let anonymous clients publish and read events. A migration therefore ends by revoking
//! the grants on its new objects. The grants on earlier objects stay, because a producer may depend on them, and `doctor`
//! reports those.

use super::Component;
use super::ownership::OwnedObjects;
use crate::postgres::error::DatabaseError;
use crate::postgres::session::Sql;
use crate::postgres::sql::RunStatement as _;
use crate::statements::Fragment;
use crate::{fragment, statement};

const OBJECTS: Fragment = fragment!(include_str!("sql/privileges_objects.sql"));

/// The roles that still have the access which default privileges gave them.
#[derive(Clone, Debug)]
pub struct DefaultGrantees {
    /// Their names, as SQL writes them.
    pub roles: Vec<String>,
    /// The statements that end their access to surehook's objects, and to no others.
    pub statements: String,
}

/// Examines the objects of these components, which must include the outbox.
pub async fn find_default_grantees(
    client: &impl Sql,
    components: &[Component<'_>],
) -> Result<Option<DefaultGrantees>, DatabaseError> {
    statement!(HAS_DEFAULT_PRIVILEGES = "SELECT EXISTS (SELECT FROM pg_default_acl)");
    if !client.fetch_one(&HAS_DEFAULT_PRIVILEGES, &[]).await?.try_get::<_, bool>(0)? {
        return Ok(None);
    }

    let Some(objects) = OwnedObjects::of(components, &[]) else { return Ok(None) };
    let row = client.fetch_one(&list_default_grantees(&objects), &[]).await?;
    let Some(roles) = row.try_get("roles")? else { return Ok(None) };
    Ok(Some(DefaultGrantees { roles, statements: row.try_get("statements")? }))
}

/// The SQL that precedes the migrations.
pub(super) fn before_migrations(components: &[Component<'_>]) -> String {
    OwnedObjects::of(components, &[]).map(|objects| format!("{}\n", remember(&objects).text())).unwrap_or_default()
}

/// The SQL that secures the objects that are newer than [`before_migrations`] in this transaction. Without that, it
/// secures all.
pub(super) fn secure_new_objects(components: &[Component<'_>]) -> String {
    OwnedObjects::of(components, &[]).map(|objects| format!("{}\n", secure_new(&objects).text())).unwrap_or_default()
}

statement! {
    fn remember(objects: &OwnedObjects) = include_str!("sql/privileges_remember.sql"), OBJECTS, NAMES = objects.names;
    shapes = [remember(&OwnedObjects::example())];
}

statement! {
    fn secure_new(objects: &OwnedObjects) = include_str!("sql/privileges_secure_new.sql"),
        OBJECTS,
        NAMES = objects.names;
    shapes = [secure_new(&OwnedObjects::example())];
}

statement! {
    fn list_default_grantees(objects: &OwnedObjects) = include_str!("sql/privileges_default_grantees.sql"),
        OBJECTS,
        NAMES = objects.names;
    shapes = [list_default_grantees(&OwnedObjects::example())];
}
