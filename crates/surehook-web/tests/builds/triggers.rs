//! The triggers of workflows, read from the mirror. Core's `actions` tests have the cases.

use jiff::SignedDuration;
use serde_json::json;
use surehook_app::builds::{self, CheckExtent};
use surehook_app::pushes::progress::ProgressResult::{Failure, NotSent, Pending, Success};
use surehook_test_app::{DeadlineCheck, ForgeSite, view};
use surehook_testkit::forge::{Dialect, Fault, PullRequest, Run, RunOutcome};
use surehook_testkit::receiver::{MockResponse, Receiver};

use super::deadlines::assert_status;
use super::forge_results::{APP, deliver, prepare, seconds_ago};
use crate::problems::{assert_cleared, assert_reported};

const API_FILE: &str = ".github/workflows/api.yml";

fn workflow(name: &str, branch: &str) -> String {
    let filters = format!("{{branches: [{branch}], paths: ['{}/**']}}", name.to_lowercase());
    format!("name: {name}\non: {{push: {filters}, pull_request: {filters}}}\njobs: {{}}\n")
}

/// Writes files on top of `main`, and gives the commit this ref.
fn commit(site: &ForgeSite, ref_name: &str, files: &[(&str, &str)]) -> String {
    let mock = &site.mock;
    mock.git(APP, ["read-tree", "main"]);
    for &(path, text) in files {
        std::fs::write(mock.path(APP).join("new-file"), text).unwrap();
        let blob = mock.git(APP, ["hash-object", "-w", "new-file"]);
        mock.git(APP, ["update-index", "--add", "--cacheinfo", "100644", &blob, path]);
    }
    let sha = mock.git(APP, ["commit-tree", &mock.git(APP, ["write-tree"]), "-p", "main", "-m", ref_name]);
    mock.git(APP, ["update-ref", ref_name, &sha]);
    sha
}

async fn push(site: &ForgeSite, files: &[(&str, &str)]) -> String {
    let sha = commit(site, "refs/heads/main", files);
    deliver(site).await;
    sha
}

fn run(site: &ForgeSite, sha: &str, workflow: &str, (event, branch): (&str, &str)) {
    site.mock.add_run(APP, sha, Run { workflow, event, branch }, RunOutcome::Passed);
}

/// Watches a repository whose commits and builds so far `add_history` has made.
async fn watch_after(
    dialect: Dialect,
    receiver: &Receiver,
    event_type: &str,
    add_history: impl FnOnce(&ForgeSite),
) -> ForgeSite {
    let format = dialect.name();
    let options = json!({ "send": "never", "expect_builds": "usual", "format": format, "event_types": [event_type] });
    let (site, _) = prepare(dialect, receiver, options).await;
    site.test.execute("UPDATE remotes SET last_success_at = now() - interval '2 minutes'").await;
    site.test.execute("UPDATE forges SET created_at = now() - interval '1 hour'").await;
    add_history(&site);

    // They arrive while the endpoint has no deadline.
    let worker = site.test.start_worker();
    deliver(&site).await;
    worker.stop().await;
    site.test.execute("UPDATE endpoints SET updated_at = clock_timestamp()").await;
    site
}

/// Watches a repository in which `Api` and `Web` have each built their own directory.
async fn watch(receiver: &Receiver, event_type: &str) -> ForgeSite {
    let add_history = |site: &ForgeSite| {
        let (api, web) = (workflow("Api", "main"), workflow("Web", "main"));
        commit(site, "refs/heads/main", &[(API_FILE, &api), (".github/workflows/web.yml", &web)]);
        for (name, path) in [("Api", "api/a.c"), ("Web", "web/a.js")] {
            let sha = commit(site, "refs/heads/main", &[(path, "")]);
            seconds_ago(site, 60, || run(site, &sha, name, ("push", "main")));
        }
    };
    watch_after(Dialect::Github, receiver, event_type, add_history).await
}

/// Lets the deadline pass and the surveys run. Returns the state of the newest build.
async fn settle(site: &ForgeSite, check: &mut DeadlineCheck<'_>) -> String {
    check.states_after(2).await;
    deliver(site).await;
    site.test.execute("UPDATE expected_builds SET survey_due_at = now() WHERE survey_due_at IS NOT NULL").await;
    check.states_after(2).await.rsplit(' ').next().unwrap().to_owned()
}

async fn unbuilt_heads(site: &ForgeSite) -> usize {
    let report =
        view(Box::pin(builds::check_to_extent(&site.test.app, "ci", CheckExtent::Complete, &|_| {})).await.unwrap());
    ["unbuilt", "too_recent"].iter().map(|list| report["findings"][list].as_array().unwrap().len()).sum()
}

#[tokio::test]
async fn a_path_filter_excuses_a_push_and_an_edited_trigger_does_not() {
    let receiver = Receiver::accepting().await;
    let site = watch(&receiver, "push").await;
    let _worker = site.test.start_worker();
    let mut check = site.test.start_deadline_check().await;

    let filtered = push(&site, &[("tools/a.sh", "")]).await;
    assert_eq!(unbuilt_heads(&site).await, 0);
    assert_eq!(settle(&site, &mut check).await, "dismissed");
    assert_status(&site.test, &filtered, NotSent, "the path filters of the workflows exclude every changed file").await;

    push(&site, &[(API_FILE, &workflow("Api", "mian")), ("api/b.c", "")]).await;
    assert_eq!(settle(&site, &mut check).await, "missing");
    let alert = assert_reported(&site.test, "build_missing").await.to_string();
    assert!(alert.contains("No workflow's trigger matches") && !alert.contains("ush again"), "{alert}");
    assert_eq!(unbuilt_heads(&site).await, 1);
}

#[tokio::test]
async fn a_head_that_was_checked_before_its_first_fetch_is_excused_at_its_deadline() {
    let receiver = Receiver::accepting().await;
    let site = watch(&receiver, "push").await;
    let _worker = site.test.start_worker();

    commit(&site, "refs/heads/main", &[("tools/a.sh", "")]);
    for table in ["remotes", "forges"] {
        site.test.execute(&format!("UPDATE {table} SET last_success_at = now() - interval '1 hour'")).await;
    }
    assert_eq!(unbuilt_heads(&site).await, 1);

    // The endpoint expects no build of its own for the push.
    deliver(&site).await;
    site.test.execute("UPDATE endpoints SET updated_at = clock_timestamp()").await;
    site.test.execute("UPDATE unbuilt_heads SET state = 'expected', pushed_at = now() - interval '2 hours', checked_at = now() - interval '2 hours'").await;
    site.test.start_deadline_check().await.states_after(0).await;
    assert_eq!(site.test.count("SELECT count(*) FROM unbuilt_heads WHERE ending = 'excluded_by_paths'").await, 1);
}

#[tokio::test]
async fn one_of_two_workflows_is_missed_at_once_unless_a_person_has_disabled_it() {
    let receiver = Receiver::accepting().await;
    let site = watch(&receiver, "push").await;
    let _worker = site.test.start_worker();
    let mut check = site.test.start_deadline_check().await;

    for (state, is_stopped) in [("disabled_manually", false), ("active", true)] {
        site.mock.update(APP, |repository| drop(repository.workflows.insert("Api".into(), state.into())));
        let sha = push(&site, &[("api/a.c", state), ("web/a.js", state)]).await;
        run(&site, &sha, "Web", ("push", "main"));
        assert_eq!(settle(&site, &mut check).await, "finished");
        let stopped = site.test.count("SELECT count(*) FROM build_records WHERE has_stopped_workflow").await;
        assert_eq!(stopped, i64::from(is_stopped), "{state}");
    }
    let alert = assert_reported(&site.test, "workflow_stopped").await.to_string();
    assert!(alert.contains(r#"stopped in acme/app: \"Api\". Other"#), "{alert}");

    run(&site, &push(&site, &[("api/b.c", "")]).await, "Api", ("push", "main"));
    settle(&site, &mut check).await;
    assert_cleared(&site.test, "workflow_stopped").await;
}

#[tokio::test]
async fn a_disabled_workflow_is_not_due_until_it_has_run_again() {
    let receiver = Receiver::accepting().await;
    let site = watch(&receiver, "push").await;
    let _worker = site.test.start_worker();
    let mut check = site.test.start_deadline_check().await;
    let set_state =
        |state: &str| site.mock.update(APP, |repository| drop(repository.workflows.insert("Api".into(), state.into())));
    let push_with_runs = async |text: &str, workflows: &[&str]| {
        let sha = push(&site, &[("api/a.c", text), ("web/a.js", text)]).await;
        for workflow in workflows {
            run(&site, &sha, workflow, ("push", "main"));
        }
        sha
    };

    set_state("disabled_manually");
    push_with_runs("1", &["Web"]).await;
    settle(&site, &mut check).await;
    assert_status(&site.test, &push_with_runs("2", &["Web"]).await, Success, "ci passed").await;
    settle(&site, &mut check).await;

    set_state("active");
    push_with_runs("3", &["Web", "Api"]).await;
    settle(&site, &mut check).await;
    assert_status(&site.test, &push_with_runs("4", &["Web"]).await, Pending, "no status from \"Api\"").await;
}

#[tokio::test]
async fn a_run_on_github_belongs_to_the_file_with_its_path() {
    let receiver = Receiver::accepting().await;
    let site = watch(&receiver, "push").await;
    let _worker = site.test.start_worker();
    let mut check = site.test.start_deadline_check().await;

    let renamed = workflow("Api", "main").replace("name: Api", "name: Backend");
    push(&site, &[(API_FILE, &renamed)]).await;
    assert_eq!(settle(&site, &mut check).await, "dismissed");

    push(&site, &[(".github/workflows/stable.yml", &workflow("Api", "stable"))]).await;
    assert_eq!(settle(&site, &mut check).await, "dismissed", "another file has taken the name");

    push(&site, &[("api/b.c", "")]).await;
    assert_eq!(settle(&site, &mut check).await, "missing");
}

#[tokio::test]
async fn the_path_filter_of_a_workflow_without_a_name_excuses_a_push_on_gitea() {
    let receiver = Receiver::accepting().await;
    let add_history = |site: &ForgeSite| {
        let api = "on: {push: {paths: ['api/**']}}\njobs: {test: {}}\n";
        let stable = "on: {push: {branches: [stable]}}\njobs: {deploy: {}}\n";
        let files = [(API_FILE, api), (".github/workflows/stable.yml", stable), ("api/a.c", "")];
        let sha = commit(site, "refs/heads/main", &files);
        seconds_ago(site, 60, || site.mock.add_status(APP, &sha, "/ test (push)", "success"));
    };
    let site = watch_after(Dialect::Gitea, &receiver, "push", add_history).await;
    let _worker = site.test.start_worker();
    let mut check = site.test.start_deadline_check().await;

    for (path, expected) in [("tools/a.sh", "dismissed"), ("api/b.c", "missing")] {
        push(&site, &[(path, "")]).await;
        assert_eq!(settle(&site, &mut check).await, expected, "{path}");
    }
}

#[tokio::test]
async fn a_manual_run_does_not_make_a_workflow_usual() {
    let receiver = Receiver::accepting().await;
    let site = watch(&receiver, "push").await;
    let _worker = site.test.start_worker();
    let mut check = site.test.start_deadline_check().await;

    for (name, filter) in [("release", "tags: ['v*']"), ("deploy", "branches: [stable]")] {
        let text = format!("name: {name}\non: {{push: {{{filter}}}, workflow_dispatch: }}\njobs: {{}}\n");
        let sha = push(&site, &[(&format!(".github/workflows/{name}.yml"), &text), ("api/a.c", name)]).await;
        run(&site, &sha, "Api", ("push", "main"));
        run(&site, &sha, name, ("workflow_dispatch", "main"));
        assert_eq!(settle(&site, &mut check).await, "finished");

        push(&site, &[("tools/a.sh", name)]).await;
        assert_eq!(settle(&site, &mut check).await, "dismissed", "{name}");
    }
}

#[tokio::test]
async fn a_lost_run_of_the_merge_queue_is_missing_whatever_the_filters_for_pushes_say() {
    for filter in ["branches: [main]", "paths: ['api/**']"] {
        let receiver = Receiver::accepting().await;
        let add_history = |site: &ForgeSite| {
            let text = format!("name: Api\non: {{push: {{{filter}}}, merge_group: }}\njobs: {{}}\n");
            commit(site, "refs/heads/main", &[(API_FILE, &text)]);
        };
        let site = watch_after(Dialect::Github, &receiver, "push", add_history).await;
        let _worker = site.test.start_worker();
        let mut check = site.test.start_deadline_check().await;

        let queue = "gh-readonly-queue/main/pr-1";
        let sha = commit(&site, &format!("refs/heads/{queue}"), &[("tools/a.sh", "")]);
        deliver(&site).await;
        run(&site, &sha, "Api", ("merge_group", queue));
        assert_eq!(settle(&site, &mut check).await, "finished");

        commit(&site, "refs/heads/gh-readonly-queue/main/pr-2", &[("tools/b.sh", "")]);
        deliver(&site).await;
        assert_eq!(settle(&site, &mut check).await, "missing", "{filter}");
        let alert = assert_reported(&site.test, "build_missing").await.to_string();
        assert!(!alert.contains("trigger matches"), "{alert}");
    }
}

#[tokio::test]
async fn a_workflow_on_gitea_is_matched_with_its_file_whatever_its_name() {
    let name = "Docker build/push";
    let add_history = |site: &ForgeSite| {
        let file = format!("name: {name}\non:\n  push:\n    paths: ['api/**']\njobs: {{}}\n");
        let sha = commit(site, "refs/heads/main", &[(".gitea/workflows/docker.yml", &file), ("api/a.c", "")]);
        seconds_ago(site, 60, || site.mock.add_status(APP, &sha, &format!("{name} / image (push)"), "success"));
    };
    let receiver = Receiver::accepting().await;
    let site = watch_after(Dialect::Gitea, &receiver, "push", add_history).await;
    let _worker = site.test.start_worker();
    let mut check = site.test.start_deadline_check().await;

    push(&site, &[("tools/a.sh", "")]).await;
    assert_eq!(settle(&site, &mut check).await, "dismissed");
    push(&site, &[("api/b.c", "")]).await;
    assert_eq!(settle(&site, &mut check).await, "missing");
}

/// Opens a pull request that writes these files. The head of a fork has no branch in the repository.
async fn open_pull(site: &ForgeSite, branch: &str, paths: &[&str], change: impl FnOnce(&mut PullRequest)) -> String {
    let is_from_fork = branch.starts_with("fork");
    let ref_name = format!("refs/{}/{branch}", if is_from_fork { "forks" } else { "heads" });
    let sha = commit(site, &ref_name, &Vec::from_iter(paths.iter().map(|path| (*path, branch))));
    deliver(site).await;

    let number = site.mock.open_pull(APP, &sha, SignedDuration::from_mins(10));
    site.mock.update_pull(APP, number, SignedDuration::from_mins(10), |pull| {
        pull.branch = Some(branch.to_owned());
        pull.source_id += i64::from(is_from_fork);
        change(pull);
    });
    site.test.compare_pull_requests().await;
    sha
}

/// Watches a repository in which both workflows have built three pull requests.
async fn watch_pull_requests(receiver: &Receiver) -> ForgeSite {
    let site = watch(receiver, "pull_request").await;
    site.test.execute("UPDATE endpoints SET updated_at = now() - interval '1 hour'").await;
    for branch in ["first", "second", "third"] {
        let sha = commit(&site, &format!("refs/heads/{branch}"), &[("api/a.c", branch), ("web/a.js", branch)]);
        let number = site.mock.open_pull(APP, &sha, SignedDuration::from_hours(3));
        site.mock.update_pull(APP, number, SignedDuration::from_hours(3), |pull| pull.branch = Some(branch.into()));
        for name in ["Api", "Web"] {
            seconds_ago(&site, 60, || run(&site, &sha, name, ("pull_request", branch)));
        }
    }
    site
}

#[tokio::test]
async fn a_pull_request_is_excused_by_a_path_filter_or_a_conflict() {
    let receiver = Receiver::accepting().await;
    let site = watch_pull_requests(&receiver).await;
    let _worker = site.test.start_worker();
    let mut check = site.test.start_deadline_check().await;

    for branch in ["own", "fork"] {
        let filtered = open_pull(&site, branch, &["tools/a.sh"], |_| {}).await;
        assert_eq!(settle(&site, &mut check).await, "dismissed", "{branch}");
        assert_status(&site.test, &filtered, NotSent, "exclude every changed file").await;
    }

    let conflicting = open_pull(&site, "conflict", &["api/a.c"], |pull| pull.is_merge_untried = true).await;
    assert!(check.states_after(2).await.ends_with("expected"));
    site.mock.update_pull(APP, 6, SignedDuration::from_mins(10), |pull| {
        (pull.is_merge_untried, pull.has_conflict) = (false, true);
    });
    assert_eq!(settle(&site, &mut check).await, "dismissed");
    assert_status(&site.test, &conflicting, Failure, "has a conflict, so no workflow starts").await;

    open_pull(&site, "never-tried", &["api/a.c"], |pull| pull.is_merge_untried = true).await;
    assert_eq!(settle(&site, &mut check).await, "missing");
}

#[tokio::test]
async fn a_conflict_does_not_excuse_the_actions_of_gitea() {
    let add_history = |site: &ForgeSite| {
        commit(site, "refs/heads/main", &[(API_FILE, &workflow("Api", "main"))]);
        let sha = commit(site, "refs/heads/first", &[("api/a.c", "first")]);
        let number = site.mock.open_pull(APP, &sha, SignedDuration::from_hours(3));
        site.mock.update_pull(APP, number, SignedDuration::from_hours(3), |pull| pull.branch = Some("first".into()));
        seconds_ago(site, 60, || site.mock.add_status(APP, &sha, "Api / test (pull_request)", "success"));
    };
    let receiver = Receiver::accepting().await;
    let site = watch_after(Dialect::Gitea, &receiver, "pull_request", add_history).await;
    site.test.execute("UPDATE endpoints SET updated_at = now() - interval '1 hour'").await;
    let _worker = site.test.start_worker();
    let mut check = site.test.start_deadline_check().await;

    open_pull(&site, "conflict", &["api/a.c"], |pull| pull.has_conflict = true).await;
    assert_eq!(settle(&site, &mut check).await, "missing");
}

#[tokio::test]
async fn a_head_that_has_only_got_its_labels_has_not_passed() {
    let receiver = Receiver::accepting().await;
    let site = watch(&receiver, "pull_request").await;
    site.test.execute("UPDATE endpoints SET updated_at = now() - interval '1 hour'").await;
    let _worker = site.test.start_worker();
    let mut check = site.test.start_deadline_check().await;

    let tested = open_pull(&site, "fork", &["api/a.c"], |_| {}).await;
    run(&site, &tested, "Api", ("pull_request", "fork"));
    assert_eq!(settle(&site, &mut check).await, "finished");

    let conflicting = commit(&site, "refs/forks/fork", &[("api/a.c", "second")]);
    site.mock.push_to_pull(APP, 1, &conflicting, SignedDuration::from_mins(5));
    site.mock.update_pull(APP, 1, SignedDuration::from_mins(5), |pull| pull.has_conflict = true);
    site.test.compare_pull_requests().await;
    run(&site, &conflicting, "Label", ("pull_request_target", "fork"));
    settle(&site, &mut check).await;
    site.test.execute("UPDATE commit_statuses SET created_at = created_at - interval '3 hours'").await;
    assert_status(&site.test, &conflicting, Failure, "no status from \"Api\"").await;
}

#[tokio::test]
async fn a_fork_whose_files_cannot_be_read_now_gets_its_verdict_later() {
    let receiver = Receiver::accepting().await;
    let site = watch_pull_requests(&receiver).await;
    let _worker = site.test.start_worker();
    let mut check = site.test.start_deadline_check().await;

    // The survey for this one shows that only Actions build pull requests.
    open_pull(&site, "own", &["tools/a.sh"], |_| {}).await;
    assert_eq!(settle(&site, &mut check).await, "dismissed");

    site.mock.fail(Fault::Route("/files", MockResponse::status(502)));
    open_pull(&site, "fork", &["tools/a.sh"], |_| {}).await;
    assert_eq!(settle(&site, &mut check).await, "expected");
    site.mock.recover();
    assert_eq!(settle(&site, &mut check).await, "dismissed");

    site.mock.fail(Fault::Route("/files", MockResponse::status(403)));
    open_pull(&site, "fork-hidden", &["tools/b.sh"], |_| {}).await;
    assert_eq!(settle(&site, &mut check).await, "missing");
}

#[tokio::test]
async fn a_late_pull_request_needs_no_workflow_whose_path_filter_excludes_it() {
    let receiver = Receiver::accepting().await;
    let site = watch_pull_requests(&receiver).await;
    let _worker = site.test.start_worker();
    let mut check = site.test.start_deadline_check().await;

    for (branch, paths, expected) in
        [("both", &["api/a.c", "web/a.js"][..], "missing"), ("api", &["api/a.c"], "finished")]
    {
        let sha = open_pull(&site, branch, paths, |_| {}).await;
        assert_eq!(settle(&site, &mut check).await, "missing");
        run(&site, &sha, "Api", ("pull_request", branch));
        assert_eq!(settle(&site, &mut check).await, expected, "{branch}");
    }
}

/// Opens a pull request that writes these files on top of the branch `lower`. Returns its head and its number.
async fn open_upper_pull(
    site: &ForgeSite,
    branch: &str,
    lower: &str,
    paths: &[&str],
    is_stacked: bool,
) -> (String, usize) {
    let main = site.mock.git(APP, ["rev-parse", "main"]);
    site.mock.git(APP, ["update-ref", "refs/heads/main", lower]);
    let sha = commit(site, &format!("refs/heads/{branch}"), &Vec::from_iter(paths.iter().map(|path| (*path, branch))));
    site.mock.git(APP, ["update-ref", "refs/heads/main", &main]);
    deliver(site).await;

    let number = site.mock.open_pull(APP, &sha, SignedDuration::from_mins(10));
    site.mock.update_pull(APP, number, SignedDuration::from_mins(10), |pull| {
        (pull.branch, pull.base_branch, pull.is_stacked) = (Some(branch.into()), Some(lower.into()), is_stacked);
    });
    site.test.compare_pull_requests().await;
    (sha, number)
}

#[tokio::test]
async fn a_stacked_pull_request_that_lacks_its_runs_does_not_blame_the_trigger() {
    for (is_opened_in_stack, is_stacked) in [(true, true), (false, true), (false, false)] {
        let receiver = Receiver::accepting().await;
        let site = watch_pull_requests(&receiver).await;
        let _worker = site.test.start_worker();
        let mut check = site.test.start_deadline_check().await;

        let (_, number) = open_upper_pull(&site, "upper", "first", &["api/a.c"], is_opened_in_stack).await;
        site.mock.update_pull(APP, number, SignedDuration::from_mins(10), |pull| pull.is_stacked = is_stacked);
        assert_eq!(settle(&site, &mut check).await, "missing");
        let alert = assert_reported(&site.test, "build_missing").await.to_string();
        assert_eq!(alert.contains("trigger matches"), !is_stacked, "{is_opened_in_stack}: {alert}");
    }
}

#[tokio::test]
async fn a_path_filter_excuses_a_stacked_pull_request_only_if_it_excludes_the_whole_stack() {
    let receiver = Receiver::accepting().await;
    let site = watch_pull_requests(&receiver).await;
    let _worker = site.test.start_worker();
    let mut check = site.test.start_deadline_check().await;

    commit(&site, "refs/heads/tools", &[("tools/a.sh", "")]);
    for (lower, expected) in [("tools", "dismissed"), ("first", "missing")] {
        open_upper_pull(&site, &format!("above-{lower}"), lower, &["tools/b.sh"], true).await;
        assert_eq!(settle(&site, &mut check).await, expected, "{lower}");
    }
}

#[tokio::test]
async fn a_stacked_pull_request_must_start_the_workflows_for_the_base_of_its_stack() {
    let receiver = Receiver::accepting().await;
    let site = watch_pull_requests(&receiver).await;
    let _worker = site.test.start_worker();
    let mut check = site.test.start_deadline_check().await;

    for branch in ["upper", "other"] {
        let (sha, _) = open_upper_pull(&site, branch, "first", &["api/a.c", "web/a.js"], true).await;
        run(&site, &sha, "Web", ("pull_request", branch));
        assert_eq!(settle(&site, &mut check).await, "finished");
    }
    let alert = assert_reported(&site.test, "workflow_stopped").await.to_string();
    assert!(alert.contains("Api"), "{alert}");
}
