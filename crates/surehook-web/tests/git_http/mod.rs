//! Git over smart HTTP with real git clients: responses, backend calls and the state on disk.

mod advertisement;
mod clients;
mod faults;
mod limits;
mod pushes;
mod raw;
mod server;
