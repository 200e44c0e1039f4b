//! Decides whether a change of the CI's configuration can explain why a check no longer reports.

use std::collections::HashMap;

use crate::model::builds::{CheckResult, CiFile};

/// By commit, the CI's files that differ between it and the candidate. A commit that cannot be compared has no entry.
pub type CiChanges = HashMap<String, Vec<ChangedCiFile>>;

/// A file of the CI's configuration that differs between two commits.
#[derive(Clone, Debug)]
pub struct ChangedCiFile {
    pub path: String,
    pub before: CiFile,
    /// `None` if it was deleted.
    pub after: Option<CiFile>,
}

impl ChangedCiFile {
    /// Whether the file can have defined the check.
    pub(super) fn may_define(&self, check: &CheckResult) -> bool {
        // A job of a workflow that another one calls has both names, as every job on Gitea has.
        let may_be_elsewhere = check.path.is_none() || check.name.contains(" / ");
        match self.before {
            CiFile::OtherServer => !check.is_of_actions,
            _ => check.is_of_actions && (may_be_elsewhere || check.path.as_ref() == Some(&self.path)),
        }
    }

    /// Whether the check's workflow of Actions was deleted, or has another identity now.
    pub(super) fn removes_workflow_of(&self, check: &CheckResult) -> bool {
        match (&check.path, &self.before, &self.after) {
            (_, CiFile::OtherServer, _) => false,
            (Some(path), _, after) => *path == self.path && after.is_none(),
            (None, CiFile::UnknownWorkflow, after) => after.is_none(),
            (None, CiFile::Workflow(before), None) => has_name_of(before, check),
            (None, CiFile::Workflow(before), Some(CiFile::Workflow(after))) => {
                has_name_of(before, check) && !has_name_of(after, check)
            }
            (None, CiFile::Workflow(_), Some(_)) => false,
        }
    }
}

/// Whether the check is a workflow with one of these names, or on Gitea one of its jobs.
pub(super) fn has_name_of(names: &[String], check: &CheckResult) -> bool {
    let own = check.name.to_lowercase();
    names.iter().any(|name| {
        let rest = own.strip_prefix(&name.to_lowercase());
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(" / "))
    })
}
