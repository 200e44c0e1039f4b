//! Compiles each item that the README names outside its example, under the path that the README gives it.
#![expect(dead_code, unused_imports, reason = "the compiler is the check")]

#[cfg(feature = "postgres")]
use surehook_webhook::store::postgres::PostgresSeen;
use surehook_webhook::{Forge, Recorded, Secrets, SeenStore};

fn further_api(secrets: &Secrets, recorded: &Recorded) -> bool {
    secrets.next.is_some() && matches!(recorded, Recorded::New | Recorded::Seen { .. })
}
