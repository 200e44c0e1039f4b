//! Recognizes the files that define a workflow or configure a CI server.

use super::triggers::{WORKFLOW_DIRECTORIES, WorkflowFile};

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
            let WorkflowFile { names, has_run_name, .. } = WorkflowFile::parse(path, content);
            return Some(if names.is_empty() || has_run_name { Self::UnknownWorkflow } else { Self::Workflow(names) });
        }
        SERVER_PATHS.split_whitespace().any(|known| path.starts_with(known)).then_some(Self::OtherServer)
    }
}
