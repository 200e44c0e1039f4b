//! The name of one workflow file, and its triggers for `push` and `pull_request`.

use std::collections::BTreeMap;

use super::filter::PatternList;
use super::yaml::{self, Node, Value};
use super::{ActionsDialect, ChangedFiles, Exclusion, MatchBudget, TriggerEvent, TriggerVerdict, UNNAMED_PREFIX};

/// A larger file is not read.
pub const WORKFLOW_BYTES_MAX: usize = 512 * 1024;
/// No more of a name is kept. It is more than the record of builds keeps.
const NAME_CHARS_MAX: usize = 200;
/// The most jobs by which a workflow without a name is recognized.
const JOBS_MAX: usize = 20;

/// What surehook reads of a workflow.
#[derive(Clone, Debug)]
pub struct WorkflowFile {
    /// A forge names its runs by one of these. Empty if the file cannot be read.
    pub names: Vec<String>,
    /// GitHub may then give each run another name.
    pub has_run_name: bool,
    /// It runs for `repository_dispatch`, which another program can send for each update.
    pub is_dispatched: bool,
    /// The length of its patterns. With aliases, it can exceed that of the file.
    pub pattern_bytes: usize,
    /// Some releases of Gitea ignore the whole file.
    is_doubtful_on_gitea: bool,
    push: EventTrigger,
    pull_request: EventTrigger,
}

#[derive(Clone, Debug)]
enum EventTrigger {
    Absent,
    Filtered(Box<Filters>),
    Doubtful,
}

#[derive(Clone, Debug, Default)]
struct Filters {
    branches: Option<PatternList>,
    tags: Option<PatternList>,
    paths: Option<PatternList>,
    /// How many of `opened` and `synchronize` its `types` lack.
    lacking_types: usize,
    pattern_bytes: usize,
}

impl WorkflowFile {
    /// Every verdict about a file that cannot be read is unknown. `text` is `None` if it is too large or not UTF-8.
    pub fn parse(path: &str, text: Option<&str>) -> Self {
        let mut file = Self {
            names: Vec::new(),
            has_run_name: false,
            is_dispatched: false,
            pattern_bytes: 0,
            is_doubtful_on_gitea: false,
            push: EventTrigger::Doubtful,
            pull_request: EventTrigger::Doubtful,
        };
        let Some(root) = text.filter(|text| text.len() <= WORKFLOW_BYTES_MAX).and_then(yaml::read) else { return file };
        let Value::Map(keys) = &*root.value else { return file };
        let Some(jobs) = keys.get("jobs") else { return file };

        file.has_run_name = keys.contains_key("run-name");
        file.names = match keys.get("name").and_then(Node::text) {
            Some(name) => vec![format!("{:.NAME_CHARS_MAX$}", name.trim())],
            None => default_names(path, jobs),
        };
        if let Some(on) = keys.get("on") {
            file.is_doubtful_on_gitea = on.has_anchor || has_event_that_gitea_rejects(on);
            file.is_dispatched = !matches!(EventTrigger::of(on, "repository_dispatch"), Some(EventTrigger::Absent));
            file.push = EventTrigger::of(on, "push").unwrap_or(EventTrigger::Doubtful);
            file.pull_request = EventTrigger::of(on, "pull_request").unwrap_or(EventTrigger::Doubtful);
        }
        for trigger in [&file.push, &file.pull_request] {
            if let EventTrigger::Filtered(filters) = trigger {
                file.pattern_bytes += filters.pattern_bytes;
            }
        }
        file
    }

    /// Whether the event starts the workflow, provided that it starts any. `files` is `None` if they are unknown.
    /// The verdict is unknown if the budget does not suffice.
    pub fn judge(
        &self,
        dialect: ActionsDialect,
        event: &TriggerEvent,
        files: Option<&ChangedFiles>,
        budget: &mut MatchBudget,
    ) -> TriggerVerdict {
        let trigger = if matches!(event, TriggerEvent::PullRequest { .. }) { &self.pull_request } else { &self.push };
        match trigger {
            _ if self.is_doubtful_on_gitea && dialect == ActionsDialect::Gitea => TriggerVerdict::Unknown,
            EventTrigger::Doubtful => TriggerVerdict::Unknown,
            EventTrigger::Absent => TriggerVerdict::Excluded(Exclusion::Event),
            EventTrigger::Filtered(filters) => filters.judge(event, files, budget).unwrap_or(TriggerVerdict::Unknown),
        }
    }
}

impl EventTrigger {
    /// `on` is one event, a list of events, or a map from each to its filters.
    fn of(on: &Node, event: &str) -> Option<Self> {
        let Value::Map(events) = &*on.value else {
            return Some(if on.texts()?.contains(&event) { Self::Filtered(Box::default()) } else { Self::Absent });
        };
        match events.get(event).map(|filters| &*filters.value) {
            // A merge key can bring the event.
            None if events.contains_key("<<") => None,
            None => Some(Self::Absent),
            Some(Value::Null) => Some(Self::Filtered(Box::default())),
            Some(Value::Map(keys)) => Some(Self::Filtered(Box::new(Filters::of(keys, event == "push")?))),
            Some(Value::Text(_) | Value::List(_)) => None,
        }
    }
}

impl Filters {
    /// `None` for an unknown key, and for both forms of one filter.
    fn of(keys: &BTreeMap<String, Node>, is_push: bool) -> Option<Self> {
        let mut filters = Self::default();
        for (key, value) in keys {
            let texts = value.texts()?;
            if key == "types" && !is_push {
                let is_plain = |text: &&str| text.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
                // Gitea accepts patterns here, and its own word for `synchronize`.
                if !texts.iter().all(is_plain) || texts.contains(&"synchronized") {
                    return None;
                }
                filters.lacking_types = ["opened", "synchronize"].iter().filter(|name| !texts.contains(name)).count();
                continue;
            }

            let subject = key.strip_suffix("-ignore").unwrap_or(key);
            let list = match subject {
                "branches" => &mut filters.branches,
                "tags" if is_push => &mut filters.tags,
                "paths" => &mut filters.paths,
                _ => return None,
            };
            let patterns = PatternList::parse(&texts, subject != key, subject == "paths")?;
            filters.pattern_bytes += patterns.bytes();
            if list.replace(patterns).is_some() {
                return None;
            }
        }
        Some(filters)
    }

    /// `None` if the verdict is unknown.
    fn judge(
        &self,
        event: &TriggerEvent,
        files: Option<&ChangedFiles>,
        budget: &mut MatchBudget,
    ) -> Option<TriggerVerdict> {
        let (name, own_filter, other_filter) = match event {
            TriggerEvent::Tag(name) => (name, &self.tags, &self.branches),
            TriggerEvent::Branch(name) => (name, &self.branches, &self.tags),
            TriggerEvent::PullRequest { target, stack_base, .. } => {
                (stack_base.as_ref().unwrap_or(target), &self.branches, &self.tags)
            }
        };
        match own_filter {
            // A filter for only branches excludes all tags, and the reverse.
            None if other_filter.is_some() => return Some(TriggerVerdict::Excluded(Exclusion::Event)),
            Some(refs) if !refs.passes_any([name], budget)? => return Some(TriggerVerdict::Excluded(Exclusion::Refs)),
            _ => {}
        }

        let mut is_certain = true;
        if let Some(paths) = self.paths.as_ref().filter(|_| !matches!(event, TriggerEvent::Tag(_))) {
            match files {
                Some(files) if !paths.passes_any(&files.possible, budget)? => {
                    return Some(TriggerVerdict::Excluded(Exclusion::Paths));
                }
                Some(files) => is_certain = paths.passes_any(&files.certain, budget)?,
                None => is_certain = false,
            }
        }

        match (event, self.lacking_types) {
            (TriggerEvent::PullRequest { is_new_head: false, .. }, _) | (_, 1) => None,
            (_, 0) => is_certain.then_some(TriggerVerdict::Starts),
            _ => Some(TriggerVerdict::Excluded(Exclusion::Types)),
        }
    }
}

/// For a workflow without a name, GitHub uses the path, and Gitea the name of the file or only that of each job.
fn default_names(path: &str, jobs: &Node) -> Vec<String> {
    let mut names = vec![path.to_owned(), path.rsplit('/').next().unwrap_or(path).to_owned()];
    let Value::Map(jobs) = &*jobs.value else { return names };
    for (id, job) in jobs.iter().take(JOBS_MAX) {
        let name = if let Value::Map(keys) = &*job.value { keys.get("name").and_then(Node::text) } else { None };
        names.push(format!("{UNNAMED_PREFIX}{:.NAME_CHARS_MAX$}", name.unwrap_or(id)));
    }
    names
}

/// Gitea rejects a map among the settings of any event but `workflow_dispatch`, such as the `inputs` of
/// `workflow_call`. It also rejects a `schedule` that lists anything but maps.
fn has_event_that_gitea_rejects(on: &Node) -> bool {
    let Value::Map(events) = &*on.value else { return false };
    let is_map = |node: &Node| matches!(*node.value, Value::Map(_));
    events.iter().any(|(event, settings)| match &*settings.value {
        Value::Map(settings) => event != "workflow_dispatch" && settings.values().any(is_map),
        Value::List(items) => event == "schedule" && !items.iter().all(is_map),
        Value::Null | Value::Text(_) => false,
    })
}
