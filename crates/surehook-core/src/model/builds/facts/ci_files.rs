//! Recognizes the files that define a workflow or configure a CI server.

/// Deleting one of these files, or one in these directories, can remove a workflow or a CI server.
const CI_PATHS: &str = ".github/workflows/ .gitea/workflows/ .forgejo/workflows/ .gitlab-ci.yml .woodpecker .circleci/ \
    .buildkite/ .semaphore/ .teamcity/ .travis.yml .drone.yml .cirrus.yml .appveyor.yml appveyor.yml Jenkinsfile \
    azure-pipelines.yml bitrise.yml buildspec.yml cloudbuild.yaml codemagic.yaml";

/// Whether deleting this file can remove a workflow or a CI server.
pub(crate) fn is_ci_file(path: &str) -> bool {
    CI_PATHS.split_whitespace().any(|known| path.starts_with(known))
}
