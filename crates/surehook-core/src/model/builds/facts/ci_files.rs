//! Recognizes the files that define a workflow or configure a CI server.

const WORKFLOW_DIRECTORIES: [&str; 3] = [".github/workflows/", ".gitea/workflows/", ".forgejo/workflows/"];
/// The starts of the paths of other CI servers' files.
const SERVER_PATHS: &str = ".gitlab-ci.yml .woodpecker .circleci/ .buildkite/ .semaphore/ .teamcity/ .travis.yml \
    .drone.yml .cirrus.yml .appveyor.yml appveyor.yml Jenkinsfile azure-pipelines.yml bitrise.yml buildspec.yml \
    cloudbuild.yaml codemagic.yaml";
/// The other files in those directories are documents and scripts.
const EXTENSIONS: [&str; 3] = [".yml", ".yaml", ".kts"];

/// What a file defines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CiFile {
    /// A workflow of Actions, whose runs have one of these names.
    Workflow(Vec<String>),
    /// A workflow of Actions whose name is unknown.
    UnknownWorkflow,
    /// The builds of another CI server. Its contexts do not show which file they come from.
    OtherServer,
}

impl CiFile {
    /// `None` for a file that defines no build. `content` is `None` if it has not been read.
    pub fn of(path: &str, content: Option<&str>) -> Option<Self> {
        if !EXTENSIONS.iter().any(|extension| path.ends_with(extension)) && !path.starts_with("Jenkinsfile") {
            return None;
        }
        if WORKFLOW_DIRECTORIES.iter().any(|directory| path.starts_with(directory)) {
            return Some(
                content.and_then(|content| run_names(path, content)).map_or(Self::UnknownWorkflow, Self::Workflow),
            );
        }
        SERVER_PATHS.split_whitespace().any(|known| path.starts_with(known)).then_some(Self::OtherServer)
    }
}

/// `None` unless the file has a plain `name` at the start of a line, or clearly has none.
fn run_names(path: &str, content: &str) -> Option<Vec<String>> {
    let value_of = |key: &str| content.lines().find_map(|line| line.trim_start_matches('\u{feff}').strip_prefix(key));
    if value_of("run-name:").is_some() || value_of("jobs:").is_none() {
        return None;
    }
    let Some(value) = value_of("name:") else {
        // GitHub then uses the path, and Gitea the name of the file.
        return Some(vec![path.to_owned(), path.rsplit('/').next()?.to_owned()]);
    };

    let value = value.split(" #").next()?.trim();
    let unquoted = ['"', '\''].iter().find_map(|quote| value.strip_prefix(*quote)?.strip_suffix(*quote));
    let name = unquoted.unwrap_or(value);
    let is_plain =
        !name.is_empty() && !name.starts_with(['|', '>', '*', '&', '!']) && !name.contains(['"', '\'', '\\']);
    is_plain.then(|| vec![name.to_owned()])
}
