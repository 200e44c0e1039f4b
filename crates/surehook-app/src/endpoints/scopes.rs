//! Converts the repository names and globs of a request into an endpoint's scopes.

use surehook_core::message;
use surehook_core::model::message::{Message, Part, Setting};
use surehook_outbox::model::scope::{MULTIPLE, SCOPES_MAX, Selector};
use surehook_store::endpoints::scopes::repository_names;
use surehook_store::repositories::find_by_name;

use super::{EndpointPatch, find};
use crate::{App, AppError, ErrorKind, repositories};

impl EndpointPatch {
    /// Sets the scopes. A single one becomes `repository`, and several become `repositories`.
    pub fn with_repositories(self, mut names: Vec<String>) -> Self {
        match names.len() {
            0 | 1 => Self { repository: names.pop(), ..self },
            _ => Self { repositories: Some(names), ..self },
        }
    }

    /// An exact name becomes the repository's id, so that it follows renames.
    pub(super) async fn scopes(&self, app: &App) -> Result<Option<Vec<Selector>>, AppError> {
        let names = match (&self.repositories, &self.repository) {
            (Some(names), _) => names.as_slice(),
            // A client that knows only `aggregate_group` writes back what it has read.
            (None, Some(name)) if name.strip_suffix("/*") == Some(MULTIPLE) => return Ok(None),
            (None, Some(name)) => std::slice::from_ref(name),
            (None, None) => return Ok(self.aggregate_id.clone().map(|id| vec![Selector::Aggregate(id)])),
        };
        if !(1..=SCOPES_MAX).contains(&names.len()) {
            return Err(AppError::invalid(format!("An endpoint needs 1 to {SCOPES_MAX} scopes."))
                .about(Setting::Repositories)
                .hint("A glob such as team/svc-* selects many repositories, and * selects all."));
        }
        // Taking these for "all others" would send every repository's pushes to an endpoint that meant to lose one.
        if names.iter().all(|name| name.starts_with('!')) {
            return Err(AppError::invalid("Exclusions alone select no repository.")
                .about(Setting::Repositories)
                .hint("The list replaces all scopes. Also name those to exclude from, such as team/* or *."));
        }
        let mut scopes = Vec::with_capacity(names.len());
        for text in names {
            let (sign, name) = Selector::split_sign(text);
            let selector = match scope(app, name).await {
                Err(error) if error.kind == ErrorKind::NotFound && self.optional_repositories.contains(name) => {
                    Selector::Pattern(name.to_owned())
                }
                // The usual hint names other repositories, which may be those of other customers.
                Err(error) if error.kind == ErrorKind::NotFound && self.owner.is_some() => {
                    return Err(error.about(Setting::Repositories).hint("Name a repository, GROUP/* or a glob."));
                }
                Err(error) if error.kind == ErrorKind::NotFound => {
                    return Err(explain_unknown(app, name, error).await?.about(Setting::Repositories));
                }
                Err(error) if error.kind == ErrorKind::Unavailable => return Err(error),
                scope => scope.map_err(|error| error.about(Setting::Repositories))?,
            };
            scopes.push(if sign.is_empty() { selector } else { Selector::Exclusion(Box::new(selector)) });
        }
        Ok(Some(scopes))
    }
}

/// The names of an endpoint's deleted repositories that another repository now has. The endpoint gets nothing from the
/// new one until its scopes are set again.
pub async fn recreated_repositories(app: &App, name: &str) -> Result<Vec<String>, AppError> {
    let mut endpoint = find(app, name).await?;
    endpoint.scopes.retain(|scope| !scope.is_exclusion());
    let names = repository_names(&app.database.session().await?, &[endpoint]).await?;

    let mut recreated = Vec::new();
    for (name, exists) in names.into_values() {
        if !exists && find_by_name(&app.database, &name).await?.is_some() {
            recreated.push(name);
        }
    }
    recreated.sort();
    Ok(recreated)
}

/// Replaces the hint for an unknown repository if its name is a list or a group.
async fn explain_unknown(app: &App, name: &str, error: AppError) -> Result<AppError, AppError> {
    if name.contains(',') {
        let repeat = message!["Repeat ", Setting::Repositories, " for each repository."];
        return Ok(error.hint(Message::either(repeat, "List each repository separately.")));
    }
    let group = name.trim_end_matches('/');
    if repositories::is_group(app, group).await? {
        let glob = Part::List(Setting::Repositories, vec![format!("{group}/*")]);
        return Ok(error.hint(message!["For all repositories of this group, use ", glob, "."]));
    }
    Ok(error)
}

async fn scope(app: &App, name: &str) -> Result<Selector, AppError> {
    let invalid = |reason: &str| AppError::invalid(format!("{name:?} is not a valid scope: {reason}."));
    if name.starts_with('!') {
        return Err(invalid("an exclusion starts with only one !").hint("Write \\! for a name that starts with it."));
    }
    if !Selector::is_glob(name) {
        return Ok(Selector::Aggregate(repositories::find(app, name).await?.repository_id.to_string()));
    }
    if name.split('/').any(str::is_empty) {
        return Err(invalid("a part of its path is empty").hint("Use a pattern such as team/* or team/svc-*."));
    }
    // The group of an application's aggregates can contain any character.
    let is_group = name.strip_suffix("/*").is_some_and(|group| !Selector::is_glob(group));
    let is_list = name.contains(char::is_whitespace) || (name.contains([',', '|']) && !name.contains(['{', '[']));
    if !is_group && (is_list || name.starts_with('^') || name.ends_with('$') || name.contains("/.*")) {
        return Err(invalid("it must be one glob, not a list or a regular expression").hint(message![
            Message::either(message!["Repeat ", Setting::Repositories], "List each one separately"),
            ", or write a glob such as team/svc-* or {team,web}/*."
        ]));
    }
    let scope = Selector::Pattern(name.strip_suffix(".git").unwrap_or(name).into());
    scope.to_json().map_err(|reason| invalid(&reason).hint("Globs can contain *, ?, [a-z] and {a,b}."))?;
    Ok(scope)
}
