//! The endpoint option `send`, as it is entered and stored. Its [`Duty`](super::purpose::Duty) decides what it does.

use serde::{Deserialize, Serialize};
use strum::{Display, EnumString, IntoStaticStr, VariantArray, VariantNames};

use super::option_value::Choice;
use super::sql_enum::impl_sql_enum;

/// When an endpoint's webhooks are sent.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    Display,
    EnumString,
    IntoStaticStr,
    VariantArray,
    VariantNames,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum SendMode {
    /// For every event.
    #[default]
    Always,
    /// A repository's event when its build has not started by its deadline, and every other event at once.
    IfMissing,
    /// Only when an operator asks for one.
    Never,
    /// Only the newest update of each ref. This needs the workers of a surehook server.
    Latest,
    /// Like `Latest`, and only once its commit has passed.
    IfPassed,
}
impl_sql_enum!(SendMode);

impl SendMode {
    /// Every mode, in order of definition.
    pub const ALL: &[Self] = <Self as VariantArray>::VARIANTS;
}

impl Choice for SendMode {
    const STRICTEST: Self = Self::Never;
}
