//! Keeps a manifest's meaning after a repository was renamed: the old name in the file stands for the same repository.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use surehook_core::model::message::Warning;
use surehook_outbox::model::scope::Selector;
use surehook_store::repositories::former_names::{self, FormerNames};
use uuid::Uuid;

use super::document::Entry;
use super::scopes;
use super::values::Values;
use super::{Installation, Kind};
use crate::{App, AppError};

/// The current name for each outdated one.
type Renames = BTreeMap<String, String>;

/// Replaces the outdated names of tables and in scopes. Returns a warning for each.
pub(super) fn follow(entries: &mut [Entry], installation: &Installation, former: &FormerNames) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut renamed_tables = Renames::new();
    let mut current_tables = BTreeSet::new();
    for kind in [Kind::Repository, Kind::Remote] {
        let listed = entries.iter().filter(|entry| entry.kind == kind).map(|entry| entry.name.as_str()).collect();
        let stored = installation.keys().filter(|key| key.0 == kind).map(|(_, name)| name.as_str()).collect();
        let renames = outdated(&listed, &stored, former);
        for entry in entries.iter_mut().filter(|entry| entry.kind == kind) {
            let Some(current) = renames.get(&entry.name) else {
                current_tables.insert(entry.name.clone());
                continue;
            };
            let old = std::mem::replace(&mut entry.name, current.clone());
            warnings.push(format!(
                "{kind} {old}: It was renamed to {current}, and keeps this table. Write [{}.\"{current}\"] at line {}. \
                 To create another {old}, declare both.",
                kind.section(),
                entry.line
            ));
        }
        renamed_tables.extend(renames);
    }
    // A file that has a table for each of the two names was written after the rename.
    let mut former = former.clone();
    for (_, names) in former.iter_mut().filter(|(current, _)| current_tables.contains(*current)) {
        names.retain(|name| !current_tables.contains(name));
    }
    let orgs = scopes::organizations(installation);
    for entry in entries.iter_mut().filter(|entry| entry.kind == Kind::Endpoint) {
        let stored = installation.get(&(Kind::Endpoint, entry.name.clone()));
        respell(entry, stored, &former, &orgs);
        let listed = BTreeSet::from_iter(scopes::names(&entry.values).into_iter().map(without_suffix));
        let mut selected = BTreeSet::from_iter(stored.into_iter().flat_map(scopes::names));
        selected.extend(listed.iter().filter_map(|name| renamed_tables.get(*name)).map(String::as_str));
        let renames = outdated(&listed, &selected, &former);
        let line = entry.line_of("repositories");
        for (old, current) in &renames {
            warnings.push(format!("endpoint {}: {}", entry.name, scope_warning(old, current, line)));
        }
        for scope in entry.values.get_mut("repositories").and_then(Value::as_array_mut).into_iter().flatten() {
            let Some((sign, name)) = scope.as_str().map(Selector::split_sign) else { continue };
            if let Some(current) = renames.get(without_suffix(name)) {
                *scope = Value::from(format!("{sign}{current}"));
            }
        }
    }
    warnings
}

/// A forge ignores case, so its repositories' current and former names count in any case. Gives them their own.
fn respell(entry: &mut Entry, stored: Option<&Values>, former: &FormerNames, orgs: &[String]) {
    let mut known = Vec::from_iter(stored.into_iter().flat_map(scopes::names));
    known.retain(|name| scopes::is_in(name, orgs) && !Selector::is_glob(name));
    let earlier = known.iter().filter_map(|name| former.get(*name)).flatten().map(String::as_str);
    let known = Vec::from_iter(known.iter().copied().chain(earlier));
    for scope in entry.values.get_mut("repositories").and_then(Value::as_array_mut).into_iter().flatten() {
        let Some((sign, name)) = scope.as_str().map(without_suffix).map(Selector::split_sign) else { continue };
        if !known.contains(&name)
            && let Some(spelling) = known.iter().find(|known| known.eq_ignore_ascii_case(name))
        {
            *scope = Value::from(format!("{sign}{spelling}"));
        }
    }
}

/// Replaces the scopes whose repositories were renamed after the validation, as the apply's own listings can do.
/// `validated` has the repository that each name had then.
pub(super) async fn follow_since_validation(
    app: &App,
    entry: &Entry,
    scopes: &mut [String],
    validated: &BTreeMap<String, Uuid>,
) -> Result<Vec<Warning>, AppError> {
    let listed: BTreeSet<&str> = scopes.iter().map(|scope| Selector::split_sign(scope).1).collect();
    let ids = Vec::from_iter(listed.iter().filter_map(|name| validated.get(*name).copied()));
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    let names = former_names::current(&app.database.session().await?, &ids).await?;
    let mut former = FormerNames::new();
    for &name in &listed {
        if let Some(current) = validated.get(name).and_then(|id| names.get(id)) {
            former.insert(current.clone(), vec![name.to_owned()]);
        }
    }
    let renames = outdated(&listed, &former.keys().map(String::as_str).collect(), &former);
    for scope in scopes {
        let (sign, name) = Selector::split_sign(scope);
        if let Some(current) = renames.get(name) {
            *scope = format!("{sign}{current}");
        }
    }
    let line = entry.line_of("repositories");
    Ok(renames.iter().map(|(old, current)| Warning::from(scope_warning(old, current, line))).collect())
}

fn scope_warning(old: &str, current: &str, line: usize) -> String {
    format!(
        "{old} was renamed to {current}, and the endpoint keeps it. Write \"{current}\" in repositories at line {line}. \
         To select a new {old}, apply the file once with both names."
    )
}

fn without_suffix(name: &str) -> &str {
    name.strip_suffix(".git").unwrap_or(name)
}

/// Finds the `listed` names that stand for one of the `selected` repositories, which would otherwise be lost.
fn outdated(listed: &BTreeSet<&str>, selected: &BTreeSet<&str>, former: &FormerNames) -> Renames {
    let repositories = listed.intersection(selected).map(|name| (*name, *name)).collect();
    let mut matching = Matching { listed, former, repositories };
    for repository in selected.difference(listed) {
        matching.assign_former_name(repository, &mut BTreeSet::new());
    }
    let changed = matching.repositories.into_iter().filter(|(name, repository)| name != repository);
    changed.map(|(name, repository)| (name.to_owned(), repository.to_owned())).collect()
}

/// Pairs each name in a list with at most one repository.
struct Matching<'a> {
    listed: &'a BTreeSet<&'a str>,
    former: &'a FormerNames,
    /// The current name of the repository that a listed name stands for.
    repositories: BTreeMap<&'a str, &'a str>,
}

impl<'a> Matching<'a> {
    /// Another selected repository may have taken the former name. That one must then have a former name in the list too.
    fn assign_former_name(&mut self, repository: &'a str, tried: &mut BTreeSet<&'a str>) -> bool {
        let former = self.former;
        for name in former.get(repository).into_iter().flatten().map(String::as_str) {
            if !self.listed.contains(name) || !tried.insert(name) {
                continue;
            }
            let holder = self.repositories.get(name).copied();
            if holder.is_none_or(|holder| self.assign_former_name(holder, tried)) {
                self.repositories.insert(name, repository);
                return true;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_name_stands_for_a_repository_that_would_otherwise_be_lost() {
        // Renames are written as OLD>CURRENT.
        for (listed, selected, history, expected) in [
            ("api web", "core web", "api>core", "api>core"),
            ("api", "v3", "api>v3 v2>v3", "api>v3"),
            ("api", "web", "api>web web>api", "api>web"),
            ("api web", "api core", "api>core web>api", "api>core web>api"),
            // The names were swapped, and the list still has both.
            ("api web", "api web", "api>web web>api", ""),
            // The file was updated, and adds a new repository with the old name.
            ("api core", "core", "api>core", ""),
            // The file removes the renamed repository, and keeps the new one.
            ("api", "api core", "api>core", ""),
            ("web", "core web", "api>core", ""),
            // The endpoint never had the renamed repository.
            ("api", "web", "api>core", ""),
        ] {
            let mut former = FormerNames::new();
            for (old, current) in history.split(' ').filter_map(|rename| rename.split_once('>')) {
                former.entry(current.into()).or_default().push(old.into());
            }
            let found = outdated(&listed.split(' ').collect(), &selected.split(' ').collect(), &former);
            let found = Vec::from_iter(found.iter().map(|(old, current)| format!("{old}>{current}")));
            assert_eq!(found.join(" "), expected, "{listed} for {selected} after {history}");
        }
    }
}
