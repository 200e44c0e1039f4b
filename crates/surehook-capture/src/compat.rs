//! The released methods and traits of types that `surehook` re-exports. New code uses the current names.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::Path;

use uuid::Uuid;

use crate::capture::capturer::{CaptureError, Captured, Capturer};
use crate::capture::queue::CaptureQueue;
use crate::capture::unchanged::Unchanged;
use crate::repository::hook_socket::HookSocket;
use crate::repository::maintenance::Preemption;

impl Capturer {
    #[doc(hidden)]
    pub async fn announce(&self, id: Uuid) -> Result<Captured, CaptureError> {
        self.capture(id).await
    }
}

impl HookSocket {
    #[doc(hidden)]
    pub fn hang(path: &Path) -> std::io::Result<Self> {
        Self::bind(path)
    }
}

// These were unwind safe through the poisoning of their locks.
impl<T> RefUnwindSafe for CaptureQueue<T> {}
impl<T> UnwindSafe for CaptureQueue<T> {}
impl RefUnwindSafe for Preemption {}
impl UnwindSafe for Preemption {}
impl RefUnwindSafe for Unchanged {}
