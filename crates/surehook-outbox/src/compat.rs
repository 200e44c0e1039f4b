//! The paths of release 0.1.0 for items that have moved. New code uses the current paths.
//!
//! Each `in_*` module is re-exported by the module that it names.

pub use crate::admin::jobs;
pub use crate::maintenance::{retention, sweep};
pub use crate::model::{address, clock, endpoint, retry, target};
pub use crate::supervision::{liveness as pulse, loops};
pub use crate::worker::{notifications as news, subscriber, wake};
pub use crate::{http as send, worker as deliver};

pub(crate) mod in_jobs {
    pub use crate::model::pace;
}

pub(crate) mod in_claim {
    pub use crate::model::delivery::{Delivery, parse_headers};
}

pub(crate) mod in_http {
    pub use crate::model::target::PAGERDUTY;
}

pub(crate) mod in_subscriber {
    pub use crate::model::endpoint::SUBSCRIBER_SCHEME as SCHEME;
}
