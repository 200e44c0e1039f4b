//! Stores causes and kinds in JSON as their codes.

pub(super) mod cause {
    use serde::{Deserialize as _, Deserializer, Serializer};

    use crate::model::alerts::problem::Cause;

    pub(crate) fn serialize<S: Serializer>(cause: &Cause, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(cause)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Cause, D::Error> {
        Ok(Cause::parse(&String::deserialize(deserializer)?))
    }
}

pub(super) mod kind {
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    use crate::model::alerts::problem::Kind;

    pub(crate) fn serialize<S: Serializer>(kind: &Kind, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(kind.name())
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Kind, D::Error> {
        Kind::parse(&String::deserialize(deserializer)?).ok_or_else(|| D::Error::custom("unknown kind of problem"))
    }
}
