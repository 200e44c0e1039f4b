//! Retention drops expired data, keeps what is needed, and blocks no other work.

mod backfills;
mod compaction;
mod fixture;
mod locks;
mod merging;
mod partitions;
mod ranges;
mod rows;
mod summaries;
