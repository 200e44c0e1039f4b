//! Reads why a delivery waits (`states`), and why it has failed (`causes`).

pub mod causes;
pub mod states;
