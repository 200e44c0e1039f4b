//! Estimates the memory that parsing a manifest takes. It depends far more on the number of values than on the bytes.

use surehook_runtime::admission;
use toml_parser::Source;
use toml_parser::lexer::TokenKind;

use crate::{AppError, ErrorCode};

/// The parser reserves room for two tokens per seven bytes.
const BYTES_PER_BYTE: usize = 7;
/// The parser keeps each token twice, in lists that double.
const TOKEN_BYTES: usize = 72;
/// A key or a value, in the parser's tree and in its entry.
const VALUE_BYTES: usize = 128;
/// The first node of a table.
const TABLE_BYTES: usize = 1536;

/// Fails if the manifest has more values than one request has memory for. Otherwise returns the estimate, in bytes.
pub(super) fn check(text: &str) -> Result<usize, AppError> {
    check_within(text, admission::request_bytes_max())
}

fn check_within(text: &str, bytes_max: usize) -> Result<usize, AppError> {
    let tokens = Source::new(text).lex().map(|token| TOKEN_BYTES + extra_bytes(token.kind()));
    let bytes = text.len() * BYTES_PER_BYTE + tokens.sum::<usize>();
    if bytes <= bytes_max {
        return Ok(bytes);
    }
    let mib = bytes_max / (1024 * 1024);
    Err(AppError::invalid(format!("The manifest has too many values: reading it would take more than {mib} MiB."))
        .code(ErrorCode::InvalidManifest)
        .hint("Split it and apply the parts without --prune, or give surehook more memory."))
}

fn extra_bytes(kind: TokenKind) -> usize {
    match kind {
        TokenKind::Dot | TokenKind::LeftCurlyBracket => TABLE_BYTES,
        // An array starts with room for four values.
        TokenKind::LeftSquareBracket => 4 * VALUE_BYTES,
        TokenKind::Atom
        | TokenKind::BasicString
        | TokenKind::LiteralString
        | TokenKind::MlBasicString
        | TokenKind::MlLiteralString => VALUE_BYTES,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_small_values_are_rejected_where_the_same_bytes_of_text_are_not() {
        let limit = 4 * 1024 * 1024;
        let size = 200_000;
        for (start, item, end) in [("a = [", "1,", "]"), ("a = [", "{},", "]"), ("", "a.", "a = 1"), ("", "\n", "")] {
            let items = item.repeat(size / item.len());
            assert!(check_within(&format!("{start}{items}{end}"), limit).is_err(), "{item}");
            assert!(check_within(&format!("a = '''{items}'''"), limit).is_ok(), "{item}");
        }
    }
}
