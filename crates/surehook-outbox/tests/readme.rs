//! Compiles each item that the README names outside its example, under the path that the README gives it.
#![expect(dead_code, unused_imports, reason = "the compiler is the check")]

use surehook_outbox::admin::jobs;
use surehook_outbox::store::{endpoints, operate};
use surehook_outbox::{
    Error, Outbox, OutboxBuilder, Pooler, Rendering, Subscriber, Worker, WorkerBuilder, WorkerHandle, WorkerSettings,
    enqueue,
};

async fn further_api(builder: OutboxBuilder, pooler: Pooler, handler: impl Subscriber) -> Result<(), Error> {
    let outbox: Outbox = builder.pooler(pooler).connect().await?;
    outbox.subscriber("cache").allow_private(true).save().await?;
    let worker: WorkerBuilder = outbox.worker().handler("cache", handler).retention_days(7).without_retention();
    let handle: WorkerHandle = worker.start().await?;
    let _ = (handle.problems(), outbox.pending().await?, outbox.database());
    Ok(())
}
