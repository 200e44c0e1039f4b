//! Backfills deliver each earlier event once and in order, also under concurrent changes.

mod costs;
mod fixture;
mod interruption;
mod order;
mod owners;
mod scopes;
mod selection;
