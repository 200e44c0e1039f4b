//! What a killed git leaves, upkeep, and a disk that is in doubt: the real program as processes, the real git, a real
//! PostgreSQL.

mod doubt;
mod full;
mod locks;
mod upkeep;
