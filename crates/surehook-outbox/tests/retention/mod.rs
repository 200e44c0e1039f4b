//! Old weeks go, whatever is still needed stays, nobody waits for it, and a removal that was cut off is finished.

mod aged;
mod backfills;
mod locks;
mod rows;
mod weeks;
