//! The released methods and traits of types that `surehook` re-exports. New code uses the current names.

use crate::owner::{Owner, Relation};

impl Owner {
    #[doc(hidden)]
    pub fn standing(self) -> Relation {
        self.relation()
    }
}
