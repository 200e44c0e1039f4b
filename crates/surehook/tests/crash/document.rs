//! The table in docs/development/testing.md, the matrix of these tests and the points in the code are the same list.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::matrix::{Victim, rows};

const PAGE: &str = include_str!("../../../../docs/development/testing.md");

/// Point and victims of each row of the table.
fn documented() -> BTreeMap<String, String> {
    let rows = PAGE.lines().filter_map(|line| {
        let (point, rest) = line.strip_prefix("| `")?.split_once("` |")?;
        // Names of points have a dot; the tables of drills have none.
        let is_point = point.contains('.') && !point.contains([' ', '`']);
        is_point.then_some((point.to_owned(), rest.split('|').nth(1)?.trim().to_owned()))
    });
    rows.collect()
}

/// The names given to `crash::point` in the sources below `directory`.
fn points_in(directory: &Path, found: &mut BTreeSet<String>) {
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            points_in(&path, found);
        } else {
            let text = std::fs::read_to_string(&path).unwrap();
            let calls = [" point(\"", "::point(\""].into_iter().flat_map(|call| text.split(call).skip(1));
            let names = calls.filter_map(|rest| rest.split_once("\")"));
            found.extend(names.map(|(name, _)| name.to_owned()));
        }
    }
}

#[test]
fn every_point_in_the_code_is_a_row_of_the_matrix() {
    let mut code = BTreeSet::new();
    for member in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/..")).unwrap() {
        points_in(&member.unwrap().path().join("src"), &mut code);
    }
    // Git hooks provide the `git.*` points.
    let tested: BTreeSet<String> =
        rows().map(|row| row.point.to_owned()).filter(|point| !point.starts_with("git.")).collect();
    assert_eq!(tested, code);
}

#[test]
fn documented_crash_points_match_the_matrix() {
    let word = |victim: &Victim| match victim {
        Victim::Surehook => "surehook",
        Victim::GitChild => "git",
        Victim::Postgres => "PostgreSQL",
    };
    let tested: BTreeMap<String, String> =
        rows().map(|row| (row.point.to_owned(), row.victims.iter().map(word).collect::<Vec<_>>().join(", "))).collect();
    assert_eq!(documented(), tested);
}
