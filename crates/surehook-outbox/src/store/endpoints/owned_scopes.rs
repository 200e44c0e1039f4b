//! Keeps an owned endpoint from selecting the events of other owners.
//!
//! Owners are not registered, and the next one can have any name. So the scope decides: it must spell out each *group*
//! that it reaches, which is the text before the first slash of a name. The SQL function `outbox_scope_groups` finds them.
//!
//! | Scope of an endpoint of acme | Result |
//! |---|---|
//! | `acme/*`, `acme/order-*`, one id without a slash | Allowed |
//! | `news/*`, `news/1` | Allowed unless news is a known owner. No new owner can then have that name |
//! | `*`, `acme*`, `{acme,news}/*` | Refused, whatever the endpoint excludes |
//!
//! An owner is *known* while it has an endpoint or a token.

use surehook_runtime::{DatabaseError, Fragment, RunStatement as _, Sql, fragment, statement};
use uuid::Uuid;

use crate::model::endpoint::Endpoint;
use crate::model::invalid_setting::{InvalidSetting, invalid};
use crate::model::scope::{self, MULTIPLE};

/// Whether `{NAME}` is a known owner.
const IS_KNOWN: &str = "
    (EXISTS (SELECT FROM endpoints AS known WHERE known.owner = {NAME} AND known.state <> 'removed')
     OR outbox_owner_has_token({NAME}))";

/// The `scope` and `group_name` of each refused scope of `e`, which has the owner and the scope columns of an endpoint.
const REFUSED_SCOPES: Fragment = fragment!(
    "SELECT g.scope, g.group_name FROM outbox_scope_groups(e.aggregate_id, e.aggregate_group, e.scopes) AS g
      WHERE g.group_name IS NULL OR g.group_name <> e.owner AND {IS_KNOWN}",
    IS_KNOWN,
    NAME = "g.group_name"
);

/// The key of the advisory lock that keeps a new owner and a scope with its name from being accepted at the same time.
const LOCK_KEY: &str = "hashtext('surehook.owners'), 'endpoints'::regclass::integer";

/// Why an endpoint must not have its scopes. `None` if it may, or has no owner.
pub async fn refusal(client: &impl Sql, endpoint: &Endpoint) -> Result<Option<InvalidSetting>, DatabaseError> {
    let Some(owner) = &endpoint.owner else { return Ok(None) };
    if has_only_own_group(endpoint) {
        return Ok(None);
    }
    let listed = match scope::to_columns(&endpoint.scopes) {
        Ok((listed, _)) => listed,
        Err(problem) => return Ok(Some(invalid("scopes", problem))),
    };

    statement!(
        FIND_REFUSED_SCOPE = "
        SELECT refused.scope, refused.group_name
          FROM (VALUES ($1::text, $2::text, $3::text, $4::text::jsonb)) AS e (owner, aggregate_id, aggregate_group, scopes),
               LATERAL ({REFUSED_SCOPES}) AS refused LIMIT 1",
        REFUSED_SCOPES
    );
    let found = client
        .fetch_optional(&FIND_REFUSED_SCOPE, &[owner, &endpoint.aggregate_id, &endpoint.aggregate_group, &listed])
        .await?;
    let Some(row) = found else { return Ok(None) };

    let scope: &str = row.try_get("scope")?;
    let problem = match row.try_get::<_, Option<&str>>("group_name")? {
        Some(group) => format!("{scope} selects the events of the owner {group}; use a scope under {owner}/"),
        None => format!(
            "{scope} can select the events of other customers; the scope of an owned endpoint needs a slash before \
             its first wildcard, as in {owner}/*"
        ),
    };
    Ok(Some(invalid("scopes", problem)))
}

/// Like [`refusal`], for an endpoint that the transaction is about to store. It also applies [`refusal_of_owner`].
pub(super) async fn refusal_before_saving(
    transaction: &impl Sql,
    endpoint: &Endpoint,
) -> Result<Option<InvalidSetting>, DatabaseError> {
    let Some(owner) = &endpoint.owner else { return Ok(None) };
    if !has_only_own_group(endpoint) {
        statement!(LOCK_OWNER_NAMES = "SELECT pg_advisory_xact_lock({LOCK_KEY})", LOCK_KEY);
        transaction.run(&LOCK_OWNER_NAMES, &[]).await?;
    }
    match refusal(transaction, endpoint).await? {
        Some(refused) => Ok(Some(refused)),
        None => refusal_of_owner(transaction, owner).await,
    }
}

/// Why the transaction must not store this owner: it is new, and an endpoint of another owner selects its group.
pub async fn refusal_of_owner(transaction: &impl Sql, owner: &str) -> Result<Option<InvalidSetting>, DatabaseError> {
    statement!(SHARE_OWNER_NAMES = "SELECT pg_advisory_xact_lock_shared({LOCK_KEY})", LOCK_KEY);
    transaction.run(&SHARE_OWNER_NAMES, &[]).await?;

    statement!(IS_NEW_OWNER_SELECTED = include_str!("sql/owned_scopes_is_selected.sql"), IS_KNOWN, NAME = "$1::text");
    let is_selected: bool = transaction.fetch_value(&IS_NEW_OWNER_SELECTED, &[&owner, &MULTIPLE]).await?;
    if !is_selected {
        return Ok(None);
    }
    // It does not name that endpoint, because a customer may read it.
    let problem =
        format!("another owner's endpoint selects the events under {owner}/; choose another name, or change its scope");
    Ok(Some(invalid("owner", problem)))
}

/// The id and name of each stored endpoint that has a [`refusal`], by name. Earlier releases accepted their scopes.
pub async fn list_refused(client: &impl Sql) -> Result<Vec<(Uuid, String)>, DatabaseError> {
    statement!(
        LIST_REFUSED_ENDPOINTS = "
        SELECT e.endpoint_id, e.name FROM endpoints AS e
         WHERE e.owner IS NOT NULL AND e.state <> 'removed'
           AND CASE WHEN e.aggregate_group = e.owner AND e.scopes IS NULL THEN false ELSE EXISTS ({REFUSED_SCOPES}) END
         ORDER BY e.name",
        REFUSED_SCOPES
    );
    client.fetch_pairs(&LIST_REFUSED_ENDPOINTS, &[]).await
}

/// A warning about each endpoint of [`list_refused`], for the end of a migration.
pub async fn upgrade_warnings(client: &impl Sql) -> Result<Vec<String>, DatabaseError> {
    let warning = |(_, name): (Uuid, String)| {
        format!(
            "Endpoint {name} is disabled, because its scope can select the events of other customers. Give it a scope \
             under OWNER/, and resume it. It then gets the events that it has missed."
        )
    };
    Ok(list_refused(client).await?.into_iter().map(warning).collect())
}

/// Whether its only scope is `OWNER/*`, as most owned endpoints have it.
fn has_only_own_group(endpoint: &Endpoint) -> bool {
    endpoint.aggregate_group == endpoint.owner && endpoint.aggregate_group.as_deref() != Some(MULTIPLE)
}
