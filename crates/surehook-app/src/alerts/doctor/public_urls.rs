//! Shows whether each `public_url` that has led to this installation still does.

use surehook_core::model::alerts::problem::{Cause, Kind, Member, Problem};
use surehook_runtime::Database;
use surehook_store::alerts::public_urls::{self, PublicUrl};
use uuid::Uuid;

use super::Finding;
use crate::AppError;

const CHECK: &str = "public_url";

pub(super) async fn check(database: &Database) -> Result<Vec<Finding>, AppError> {
    Ok(public_urls::list(database).await?.into_iter().map(evaluate).collect())
}

fn evaluate(PublicUrl { url, node, failure }: PublicUrl) -> Finding {
    let Some(cause) = failure else { return Finding::ok(CHECK, format!("{url} leads to this installation")) };
    let symptom = match cause {
        Cause::InvalidResponse => "something else responds".to_owned(),
        other => other.describe().unwrap_or_else(|| "the request fails".to_owned()),
    };
    let details = format!(
        "the self-check of {node} fails at its public_url step: {symptom}; pushes and webhooks that use this address \
         do not arrive, so check the proxy, its certificate and DNS"
    );
    let subject = Uuid::new_v5(&Uuid::NAMESPACE_URL, url.as_bytes());
    // With a member of its own, the alert explains no other: everything inside the server still works.
    let member = Member::new(Uuid::new_v5(&subject, CHECK.as_bytes()), CHECK);
    let problem = Problem::new(Kind::SelfCheckFailing, subject, node, details).with_cause(cause).with_members([member]);
    Finding::problem(problem)
        .with_check(CHECK)
        .with_advice(format!("Check the proxy, its certificate and DNS for {url}"))
}
