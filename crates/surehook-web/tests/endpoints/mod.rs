//! Tests of endpoints.

mod erasure;
mod failing_owners;
mod owned;
mod owner_erasure;
