//! The gauge of a server's role.

use prometheus::Result;

use super::family::append_gauges;

/// Appends the gauge to a metrics page.
pub fn append_to(page: Vec<u8>, is_active: bool) -> Result<Vec<u8>> {
    let help = "1 on the active server of a storage, 0 on a standby or a worker.";
    append_gauges(page, &[("surehook_storage_active", help, is_active.into())])
}
