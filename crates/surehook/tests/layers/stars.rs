//! Checks that the product's SQL names its columns.
//!
//! A prepared statement fails if a migration changes its result columns. Whether a `*` reaches the result can depend on
//! other string literals, so every `*` in a list of columns is rejected, even in a subquery.

use std::collections::BTreeSet;

use super::source::{Source, crate_directory, files, is_word};
use super::{PRODUCT, assert_none};

/// The modules that may have stars, with the exact number, so that a new one is noticed.
const EXCEPTIONS: &[(&str, usize)] = &[
    // These stars are in or over subqueries. `result_columns.rs` checks the result columns of the statements.
    ("surehook_outbox::store::claim_statements", 5),
    // The copy of a partition must keep the columns that a newer release has added.
    ("surehook_outbox::store::retention::compaction", 1),
    // Not SQL: the keyword that a migration's text is searched for, and the patterns for all repositories and event types.
    ("surehook_outbox::store::migrate::locks", 2),
    ("surehook_store::forges", 1),
    ("surehook_store::endpoints::scopes", 3),
    ("surehook_store::access::tokens", 1),
];

#[test]
fn no_statement_selects_a_star() {
    let mut stars = Vec::new();
    for (place, sql) in product_sql() {
        stars.extend(find_stars(&sql).into_iter().map(|star| (place.clone(), star)));
    }
    for (module, expected) in EXCEPTIONS {
        let found = Vec::from_iter(stars.extract_if(.., |(place, _)| place == module));
        assert_eq!(found.len(), *expected, "the stars in {module} have changed: {found:?}");
    }
    assert_none(BTreeSet::from_iter(
        stars.iter().map(|(place, star)| format!("{place}: name the columns in `{star}`")),
    ));
}

#[test]
fn each_kind_of_star_is_found() {
    for sql in [
        "SELECT * FROM alerts",
        "select\n*\nfrom alerts",
        "SELECT*FROM alerts",
        "SELECT DISTINCT * FROM alerts",
        "SELECT DISTINCT ON (kind) * FROM alerts",
        "SELECT DISTINCT ON (kind) *, now() FROM alerts",
        "SELECT now(), * FROM alerts",
        "SELECT a.* FROM alerts AS a",
        "SELECT (a).* FROM alerts AS a",
        "SELECT kind FROM (SELECT * FROM alerts) AS a",
        "SELECT * FROM outbox_fan_out_staged($1)",
        "DELETE FROM alerts RETURNING *",
        "WITH gone AS (DELETE FROM alerts AS a RETURNING a.*) SELECT 1",
        "TABLE alerts",
        "SELECT ARRAY(TABLE pending)",
        "SELECT 1 UNION ALL TABLE alerts",
        // Fragments for `format!` and `concat!`.
        "*",
        "f.*, now() AS as_of",
        "{alias}.*",
        "SELECT * ",
        "SELECT DISTINCT ON (kind) * ",
        " * FROM {table}",
    ] {
        assert_eq!(find_stars(sql).len(), 1, "{sql}");
    }
}

#[test]
fn other_uses_of_a_star_are_accepted() {
    for sql in [
        "SELECT count(*), count(*) FILTER (WHERE paused) FROM remotes",
        "SELECT $1 * interval '1 second', (a + b) * 2, 0.5 * {LIMIT}, a.b*c FROM alerts",
        "SELECT FROM token_grants WHERE repository IN ('*', $1) OR right(repository, 2) = '/*'",
        "SELECT substring(url FROM '^[^:/]*') FROM remotes WHERE url ~ '^(a.*|b)$' OR url ~ 'a.*'",
        "CREATE UNLOGGED TABLE {copy} (LIKE {name}); LOCK TABLE {name}; ALTER TABLE {copy} SET LOGGED",
    ] {
        assert_eq!(find_stars(sql), Vec::<String>::new(), "{sql}");
    }
}

#[test]
fn literals_are_read_without_their_rust_syntax() {
    assert_eq!(literal_text(r##"r#"SELECT "C" \n"#"##), r#"SELECT "C" \n"#);
    assert_eq!(literal_text("\"SELECT\\n\\\"C\\\", \\\n*\""), "SELECT\n\"C\",  *");
}

/// Every text that may be SQL or a part of it, with its module or file. Migrations and unit tests are left out.
pub(super) fn product_sql() -> Vec<(String, String)> {
    let mut found = Vec::new();
    for name in PRODUCT.iter().map(|(name, _)| *name).chain(["surehook_outbox", "surehook_webhook"]) {
        for (module, literal) in Source::read(name).strings {
            let is_in = |names: &[&str]| module.split("::").any(|part| names.contains(&part));
            // Only a store may run SQL, so any of its literals can be a fragment. Its `connection` module has none.
            let is_store = is_in(&["surehook_store", "store"]) && !is_in(&["connection"]);
            let has_keyword = literal.contains("SELECT") || literal.contains("RETURNING");
            if (is_store || has_keyword) && !is_in(&["tests"]) {
                found.push((module, literal_text(&literal)));
            }
        }
        for file in files(&crate_directory(name).join("src"), "sql") {
            found.push((file.display().to_string(), std::fs::read_to_string(file).unwrap()));
        }
    }
    found
}

/// The content of a string literal. It resolves only the escapes that SQL needs.
fn literal_text(literal: &str) -> String {
    let (prefix, rest) = literal.split_once('"').unwrap();
    let content = rest.rsplit_once('"').map_or(rest, |(content, _)| content);
    if prefix.contains('r') {
        return content.to_owned();
    }
    content.replace("\\\n", " ").replace("\\n", "\n").replace("\\\"", "\"")
}

/// Each `*` that stands for columns, and each `TABLE name`, with the tokens around it.
fn find_stars(sql: &str) -> Vec<String> {
    let spaced: String = sql.chars().map(|c| if is_word(c) { c.to_string() } else { format!(" {c} ") }).collect();
    // An empty token marks each end, where another fragment may follow.
    let tokens: Vec<&str> = [""].into_iter().chain(spaced.split_whitespace()).chain([""]).collect();
    let is_any = |token: &str, list: &[&str]| list.iter().any(|known| known.eq_ignore_ascii_case(token));
    let is_star = |window: &&[&str]| match **window {
        // `.*` in a regular expression.
        [".", "*", "|" | "'" | "$"] => false,
        // After `DISTINCT ON (kind)`.
        [")", "*", ""] => true,
        [before, "*", after] => {
            is_any(before, &["", ".", ",", "SELECT", "DISTINCT", "ALL", "RETURNING"]) || is_any(after, &[",", "FROM"])
        }
        [before, "TABLE", _] => is_any(before, &["", "(", ")", ";", "AS", "UNION", "ALL", "EXCEPT", "INTERSECT"]),
        _ => false,
    };
    tokens.windows(3).filter(is_star).map(|window| window.join(" ")).collect()
}
