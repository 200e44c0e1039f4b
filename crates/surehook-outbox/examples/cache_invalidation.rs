//! Invalidates a price cache from an in-process subscriber, with the same ordering and retries as a webhook.
//!
//! Run `cargo run --example cache_invalidation -- DATABASE_URL` with an empty database.
#![expect(clippy::disallowed_methods, reason = "an example has no store module of its own")]

use std::collections::HashMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use surehook_outbox::{Event, Message, Outbox, Session, publish};

/// Prices by article.
#[derive(Clone, Default)]
struct Cache(Arc<Mutex<HashMap<String, i64>>>);

impl Cache {
    async fn price(&self, session: &Session, article: &str) -> Result<i64, Box<dyn Error>> {
        if let Some(euros) = self.0.lock().get(article) {
            return Ok(*euros);
        }
        let euros = session.query_one("SELECT euros FROM prices WHERE article = $1", &[&article]).await?.get(0);
        self.0.lock().insert(article.to_owned(), euros);
        Ok(euros)
    }

    fn evict(&self, article: &str) {
        self.0.lock().remove(article);
    }
}

/// The price and its event commit together.
async fn set_price(session: &mut Session, article: &str, euros: i64) -> Result<(), Box<dyn Error>> {
    let transaction = session.transaction().await?;
    let sql = "INSERT INTO prices VALUES ($1, $2) ON CONFLICT (article) DO UPDATE SET euros = excluded.euros";
    transaction.execute(sql, &[&article, &euros]).await?;
    publish(&transaction, &Event::new("PriceChanged", article, euros)?).await?;
    Ok(transaction.commit().await?)
}

/// Returns the prices read through the cache.
pub(crate) async fn run(database_url: &str) -> Result<Vec<String>, Box<dyn Error>> {
    let outbox = Outbox::connect(database_url).await?;
    outbox.migrate().await?;
    let mut session = outbox.database().session().await?;
    session
        .batch_execute("CREATE TABLE IF NOT EXISTS prices (article text PRIMARY KEY, euros bigint NOT NULL)")
        .await?;

    // Each subscriber name receives an event once, so every process with its own cache needs its own name.
    outbox.subscriber("price-cache").event_types(["PriceChanged"]).save().await?;
    let cache = Cache::default();
    let handler_cache = cache.clone();
    let invalidate = move |message: Message| {
        let cache = handler_cache.clone();
        async move {
            cache.evict(&message.aggregate_id);
            Ok(())
        }
    };
    let worker = outbox.worker().handler("price-cache", invalidate).start().await?;

    let mut seen = Vec::new();
    for euros in [20, 25] {
        set_price(&mut session, "tea", euros).await?;
        while outbox.pending().await? > 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        seen.push(format!("{} euros", cache.price(&session, "tea").await?));
    }
    worker.stop().await;
    drop(session);
    outbox.close().await;
    println!("The cache returned {}", seen.join(", then "));
    Ok(seen)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let database_url = std::env::args().nth(1).ok_or("usage: cache_invalidation DATABASE_URL")?;
    run(&database_url).await?;
    Ok(())
}
