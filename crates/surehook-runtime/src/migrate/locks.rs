//! Finds the relations that migrations change, so that they can be locked before the first one runs.

use std::collections::BTreeSet;

use super::{Component, Migration, functions, is_built_in};

/// The words after which a statement names a relation that it locks against writers, or whose rows it locks.
const CHANGES: [&str; 6] = ["TABLE", "ON", "REFERENCES", "VIEW", "INDEX", "UPDATE"];

/// The SQL that locks them, for those of the `included` migrations that have not been applied.
pub(super) fn statement(components: &[Component<'_>], included: &[(&str, Migration)]) -> String {
    // The schema may also hold an application's tables, and its migrations are its own concern.
    let built_in = components.iter().filter(|(name, _)| is_built_in(name)).flat_map(|(_, migrations)| *migrations);
    let defined: BTreeSet<&str> =
        built_in.flat_map(|migration| names_after(&["TABLE", "VIEW", "INDEX"], migration.sql)).collect();
    let row = |(component, migration): &(&str, Migration)| {
        let changed = Vec::from_iter(&names_after(&CHANGES, migration.sql) & &defined);
        format!("('{component}', '{}', '{{{}}}'::text[])", migration.name, changed.join(","))
    };
    // Replacing a function locks no table.
    let changes_tables =
        |(component, migration): &&(&str, Migration)| is_built_in(component) && !functions::is_entry(migration.name);
    let rows = Vec::from_iter(included.iter().filter(changes_tables).map(row));
    if rows.is_empty() {
        return String::new();
    }
    include_str!("locks.sql").replace(":changed", &rows.join(",\n            "))
}

fn names_after<'a>(keywords: &[&str], sql: &'a str) -> BTreeSet<&'a str> {
    let words = sql.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let words = Vec::from_iter(words.filter(|word| !["", "ONLY", "IF", "NOT", "EXISTS"].contains(word)));
    let names = words.windows(2).filter(|pair| keywords.contains(&pair[0])).map(|pair| pair[1]);
    names.filter(|name| name.starts_with(char::is_lowercase)).collect()
}
