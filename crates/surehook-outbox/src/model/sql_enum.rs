//! Support for enums that are stored as text, with the names that strum derives.

/// Implements `FromSql`, and exposes strum's conversions as inherent items so that callers need no strum dependency.
macro_rules! impl_sql_enum {
    ($name:ident) => {
        impl $name {
            /// The names of all variants, in order of definition.
            pub const WORDS: &'static [&'static str] = <Self as strum::VariantNames>::VARIANTS;

            /// The name used in the database and in JSON.
            pub fn as_str(self) -> &'static str {
                self.into()
            }

            /// Parses one of [`Self::WORDS`].
            pub fn from_word(word: &str) -> Option<Self> {
                word.parse().ok()
            }
        }

        impl<'a> tokio_postgres::types::FromSql<'a> for $name {
            fn from_sql(
                kind: &tokio_postgres::types::Type,
                raw: &'a [u8],
            ) -> Result<Self, Box<dyn std::error::Error + Sync + Send>> {
                let name = <&str as tokio_postgres::types::FromSql>::from_sql(kind, raw)?;
                Self::from_word(name).ok_or_else(|| format!("{name:?} is not one of {}", Self::WORDS.join(", ")).into())
            }

            fn accepts(kind: &tokio_postgres::types::Type) -> bool {
                <&str as tokio_postgres::types::FromSql>::accepts(kind)
            }
        }
    };
}

pub(crate) use impl_sql_enum;
