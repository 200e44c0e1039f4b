//! The types that an endpoint's options can have, and how they are read from a request and from a row.

use std::str::FromStr;

use strum::VariantNames;
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;

use super::invalid_setting::{InvalidSetting, invalid};

/// An enum that is stored as one of several words.
pub trait Choice: Copy + FromStr + Into<&'static str> + VariantNames {
    /// Stands in for a stored word that only a later release knows. It must be the value that permits least.
    const STRICTEST: Self;
    /// The words that the help and errors offer.
    const OFFERED: &'static [&'static str] = Self::VARIANTS;
}

/// The type of an option.
pub trait OptionValue: Sized {
    /// Its type in a request.
    type Input;

    /// The error describes the problem.
    fn from_input(input: Self::Input) -> Result<Self, String>;

    /// Reads it from its column, and adds the column to `unknown` if this release does not know the stored value.
    fn read(row: &Row, column: &'static str, unknown: &mut UnknownOptions) -> Result<Self, tokio_postgres::Error>;

    /// The value for its column.
    fn to_column(&self) -> ColumnValue;
}

/// A parameter of a statement.
pub type ColumnValue = Box<dyn ToSql + Send + Sync>;

/// The options whose stored words this release does not know. Each reads as its [`Choice::STRICTEST`] value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnknownOptions(Vec<(&'static str, String)>);

impl UnknownOptions {
    /// Fails if there is one. Such settings must be neither acted on nor written back.
    pub fn check(&self) -> Result<(), InvalidSetting> {
        let Some((option, word)) = self.0.first() else { return Ok(()) };
        let problem = format!("this release does not know the stored value {word:?}; upgrade, or set another value");
        Err(invalid(option, problem))
    }

    /// Records that the option has been given a known value.
    pub fn remove(&mut self, option: &str) {
        self.0.retain(|(unknown, _)| *unknown != option);
    }
}

impl<T: Choice> OptionValue for T {
    type Input = String;

    fn from_input(word: String) -> Result<Self, String> {
        word.parse().map_err(|_| format!("{word:?} is not one of {}", Self::OFFERED.join(", ")))
    }

    fn read(row: &Row, column: &'static str, unknown: &mut UnknownOptions) -> Result<Self, tokio_postgres::Error> {
        let word: &str = row.try_get(column)?;
        if let Ok(choice) = word.parse() {
            return Ok(choice);
        }
        unknown.0.push((column, word.to_owned()));
        Ok(Self::STRICTEST)
    }

    fn to_column(&self) -> ColumnValue {
        let word: &'static str = (*self).into();
        Box::new(word)
    }
}

macro_rules! impl_plain_value {
    ($input:ty => $value:ty, $convert:expr) => {
        impl OptionValue for $value {
            type Input = $input;

            fn from_input(input: $input) -> Result<Self, String> {
                Ok($convert(input))
            }

            fn read(row: &Row, column: &'static str, _: &mut UnknownOptions) -> Result<Self, tokio_postgres::Error> {
                row.try_get(column)
            }

            fn to_column(&self) -> ColumnValue {
                Box::new(Clone::clone(self))
            }
        }
    };
}
impl_plain_value!(bool => bool, std::convert::identity);
impl_plain_value!(i32 => i32, std::convert::identity);
impl_plain_value!(i32 => Option<i32>, Some);
impl_plain_value!(String => Option<String>, Some);
impl_plain_value!(Vec<String> => Vec<String>, std::convert::identity);
impl_plain_value!(Vec<u16> => Vec<i32>, |numbers: Vec<u16>| numbers.into_iter().map(i32::from).collect());

/// Converts a value if it was given, and names the setting in the error.
pub fn parsed<Input, Value>(
    setting: &'static str,
    input: Option<Input>,
    parse: impl FnOnce(Input) -> Result<Value, String>,
) -> Result<Option<Value>, InvalidSetting> {
    input.map(parse).transpose().map_err(|problem| invalid(setting, problem))
}

/// Checks a number.
pub(super) fn between(min: i32, max: i32) -> impl Fn(i32) -> Result<i32, String> {
    move |value| (min..=max).contains(&value).then_some(value).ok_or(format!("{value} is not between {min} and {max}"))
}

/// Checks a limit from 1 to `max`, which 0 removes.
pub fn optional_limit(max: i32) -> impl Fn(Option<i32>) -> Result<Option<i32>, String> {
    move |limit| limit.filter(|limit| *limit != 0).map(between(1, max)).transpose()
}
