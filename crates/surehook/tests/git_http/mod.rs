//! Git over smart HTTP with real git clients: responses, backend calls and the state on disk.

mod clients;
mod faults;
mod limits;
mod pushes;
mod raw;
mod server;
