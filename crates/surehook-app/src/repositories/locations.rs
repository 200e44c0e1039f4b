//! The errors for a repository's URL or path where a command expects something else.

use std::path::Path;

use surehook_core::model::message::Message;

use crate::AppError;
use crate::views::mask::{self, is_url};

const FOLLOW: &str = "To mirror a repository from another server, run: surehook repo follow URL";

/// Adds the right command to the error for an invalid name, if the name is the location of an existing repository.
pub(super) fn explain_new_name(error: AppError, name: &str) -> AppError {
    let advice = if is_url(name) {
        FOLLOW
    } else if name == "." || ["/", "./", "../"].iter().any(|start| name.starts_with(start)) {
        "For a bare repository on this machine, run: surehook repo import PATH"
    } else {
        return error;
    };
    let command_line = format!("This command creates an empty repository from a name such as team/app. {advice}");
    let elsewhere = error.hint.clone().unwrap_or_default();
    error.hint(Message::either(command_line, elsewhere))
}

/// Fails if the path of a directory is a URL.
pub(crate) fn require_path(path: &Path) -> Result<(), AppError> {
    let text = path.to_string_lossy();
    if is_url(&text) && !path.exists() {
        let problem = format!("{} is a URL, not a directory on this machine.", mask::argument(&text));
        return Err(AppError::invalid(problem).hint(FOLLOW));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repositories::parse_name;

    #[test]
    fn a_location_gets_the_command_that_takes_it() {
        for (name, expected) in [
            ("https://bot:hunter2@git.test/team/app.git", "repo follow URL"),
            ("git@git.test:team/app.git", "repo follow URL"),
            ("/srv/git/app.git", "repo import PATH"),
            ("my app", "For example: team/app"),
        ] {
            let text = explain_new_name(parse_name(name).unwrap_err(), name).with_hint().to_string();
            assert!(text.ends_with(expected) && !text.contains("hunter2"), "{text}");
        }
    }

    #[test]
    fn a_url_is_not_a_path() {
        let text = require_path(Path::new("https://bot:hunter2@git.test/app")).unwrap_err().with_hint().to_string();
        assert!(text.ends_with("repo follow URL") && !text.contains("hunter2"), "{text}");
        assert_eq!(require_path(Path::new("/srv/me@work:old/app.git")), Ok(()));
    }
}
