//! The checks of endpoints, and a delivery that is rolled back.

pub mod endpoint_checks;
pub mod rehearsal;
