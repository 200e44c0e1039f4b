//! Declares SQL statements, so that a test can prepare all of them against the schema.

mod text;

use std::fmt::{self, Display};
use std::sync::OnceLock;

#[cfg(feature = "statement-registry")]
pub use inventory;

use self::text::expand;

/// The names of a template's placeholders, in braces, with their values.
type Values<'a> = &'a [(&'static str, Text<'a>)];
type Text<'a> = &'a (dyn Display + Sync);

/// A piece of SQL that was declared with `fragment!`. Displaying it removes its comments and replaces its placeholders.
#[derive(Clone, Copy)]
pub struct Fragment {
    /// Only for `fragment!`.
    pub __template: Text<'static>,
    /// Only for `fragment!`.
    pub __values: Values<'static>,
}

impl Display for Fragment {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&expand(self.__template, self.__values))
    }
}

/// SQL that was declared with `statement!`, and that a test therefore prepares against the schema.
#[derive(Clone)]
pub struct Statement {
    template: Text<'static>,
    values: Values<'static>,
    text: OnceLock<String>,
}

impl Statement {
    /// Only for `statement!`.
    pub const fn __with_constants(template: Text<'static>, values: Values<'static>) -> Self {
        Self { template, values, text: OnceLock::new() }
    }

    /// Only for `statement!`.
    pub fn __with_arguments(template: Text<'_>, values: Values<'_>) -> Self {
        Self { template: &"", values: &[], text: expand(template, values).into() }
    }

    /// The text that the server gets.
    pub fn text(&self) -> &str {
        self.text.get_or_init(|| expand(self.template, self.values))
    }
}

impl fmt::Debug for Statement {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.text())
    }
}

/// Declares a named statement, in a module or in a function.
///
/// ```text
/// statement!(COUNT_TOKENS = "SELECT count(*) FROM tokens");
/// statement!(LIST_TOKENS = include_str!("list_tokens.sql"), COLUMNS, ORDER = "name");
/// ```
///
/// The constants after the text replace its placeholders, here `{COLUMNS}` and `{ORDER}`, in the order given. Other braces
/// need no escaping. Comments are removed.
///
/// A statement that needs a value at run time, such as the name of a partition, is a function. It lists every shape that
/// it can take, for the test. Values are not quoted.
///
/// ```text
/// statement! {
///     fn count_rows(partition: &str) = "SELECT count(*) FROM {partition}", partition;
///     shapes = ["outbox_events", "outbox_attempts"].map(count_rows);
/// }
/// ```
#[macro_export]
macro_rules! statement {
    (
        $(#[$attribute:meta])* $visibility:vis fn $name:ident($($argument:ident: $type:ty),* $(,)?)
            = $template:expr $(, $key:ident $(= $value:expr)?)*;
        shapes = $shapes:expr;
    ) => {
        $(#[$attribute])*
        $visibility fn $name($($argument: $type),*) -> $crate::statements::Statement {
            $crate::statements::Statement::__with_arguments(&$template, &[$($crate::__placeholder!($key $(= $value)?)),*])
        }
        $crate::__register!($name, Many(|| Vec::from_iter($shapes)));
    };
    ($(#[$attribute:meta])* $visibility:vis $name:ident = $template:expr $(, $key:ident $(= $value:expr)?)* $(,)?) => {
        $(#[$attribute])*
        $visibility static $name: $crate::statements::Statement =
            $crate::statements::Statement::__with_constants(&$template, &[$($crate::__placeholder!($key $(= $value)?)),*]);
        $crate::__register!($name, One(&$name));
    };
}

/// A constant piece of SQL that has comments or placeholders. Its arguments are those of `statement!`. A placeholder
/// without a value is left to the user of the piece.
#[macro_export]
macro_rules! fragment {
    ($template:expr $(, $key:ident $(= $value:expr)?)* $(,)?) => {
        $crate::statements::Fragment { __template: &$template, __values: &[$($crate::__placeholder!($key $(= $value)?)),*] }
    };
}

/// A placeholder and its value, which by default is the item of the same name.
#[doc(hidden)]
#[macro_export]
macro_rules! __placeholder {
    ($key:ident) => {
        $crate::__placeholder!($key = $key)
    };
    ($key:ident = $value:expr) => {
        (concat!("{", stringify!($key), "}"), &$value)
    };
}

/// A use of `statement!`.
pub struct Declaration {
    /// The module that contains it.
    pub module: &'static str,
    /// The name of the static or the function.
    pub name: &'static str,
    /// The statements that it can produce.
    pub shapes: Shapes,
}

/// The statements of a [`Declaration`].
pub enum Shapes {
    /// The text is constant.
    One(&'static Statement),
    /// The text is built at run time.
    Many(fn() -> Vec<Statement>),
}

#[cfg(feature = "statement-registry")]
inventory::collect!(Declaration);

#[cfg(feature = "statement-registry")]
#[doc(hidden)]
#[macro_export]
macro_rules! __register {
    ($name:ident, $kind:ident($shapes:expr)) => {
        $crate::statements::inventory::submit!($crate::statements::Declaration {
            module: module_path!(),
            name: stringify!($name),
            shapes: $crate::statements::Shapes::$kind($shapes),
        });
    };
}

/// Generates no code, but keeps the imports of a list of shapes in use.
#[cfg(not(feature = "statement-registry"))]
#[doc(hidden)]
#[macro_export]
macro_rules! __register {
    ($name:ident, One($statement:expr)) => {};
    ($name:ident, Many($shapes:expr)) => {
        const _: $crate::statements::Shapes = $crate::statements::Shapes::Many($shapes);
    };
}
