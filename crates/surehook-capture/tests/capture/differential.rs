//! Captures pushes and compares the payloads, field by field, with `git log` and `git diff-tree`.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use serde_json::{Value, json};
use surehook_testkit::git::Checkout;

use super::history::History;
use super::support::World;

#[tokio::test]
async fn payloads_match_git_on_unusual_histories() {
    // Four pushes have one commit in each encoding.
    compare_with_git(1, "sha1", 4).await;
    compare_with_git(2, "sha256", 1).await;
}

#[tokio::test]
#[ignore = "long: 32 longer histories"]
async fn payloads_match_git_on_many_unusual_histories() {
    for seed in 1..33 {
        compare_with_git(seed, if seed == 2 { "sha256" } else { "sha1" }, 10).await;
    }
}

async fn compare_with_git(seed: u64, hash: &str, pushes: usize) {
    println!("seed {seed}");
    let world = World::new().await;
    let repo = world.repository_of("app", hash).await;
    let url = format!("file://{}", repo.path.display());
    world.git.ok(["init", "--bare", "--object-format", hash, "work"]).await;
    let work = world.git.at(world.git.path().join("work"));
    let mut history = History::new(&work, seed).await;
    let mut tips = std::collections::BTreeMap::<&str, String>::new();
    for _ in 0..pushes {
        for _ in 0..5 {
            history.commit().await;
        }
        let (branch, after) = (*history.rng.pick(&["main", "a", "z"]), history.commits.last().unwrap());
        work.ok(["push", &url, &format!("+{after}:refs/heads/{branch}")]).await;
        world.capture(&repo).await;
        let event = latest(&world, branch).await;
        // Subtracted here because `git log A..B` can overshoot when dates are skewed.
        let (before, mut new) = (tips.get(branch), ancestors(&work, after).await);
        assert_eq!(event["forced"], before.is_some_and(|before| !new.contains(before)));
        for tip in tips.values().filter(|tip| before.is_none_or(|before| before == *tip)) {
            new = &new - &ancestors(&work, tip).await;
        }
        assert_eq!((&event["total_commits"], &event["incomplete"]), (&json!(new.len()), &json!([])));
        assert_eq!(event["head_commit"], event["commits"][new.len() - 1]);
        for commit in event["commits"].as_array().unwrap() {
            assert_commit_agrees(&work, commit).await;
            assert!(new.remove(commit["id"].as_str().unwrap()), "{commit} is not new");
            let mut parents = commit["parents"].as_array().unwrap().iter();
            assert!(parents.all(|parent| !new.contains(parent.as_str().unwrap())), "{commit} precedes a parent");
        }
        tips.insert(branch, after.clone());
    }
}

async fn assert_commit_agrees(work: &Checkout<'_>, commit: &Value) {
    let id = commit["id"].as_str().unwrap();
    let log = work
        .ok(["log", "-1", "--date=raw", "--format=%T%x00%P%x00%an%x00%ae%x00%cn%x00%ce%x00%cd%x00%B%x00", id])
        .await;
    let log: Vec<&str> = log.split('\0').collect();
    let parents: Vec<&str> = log[1].split_whitespace().collect();
    let base = parents.first().unwrap_or(&"--root");
    let diff = work.ok(["diff-tree", "-r", "-z", "--no-commit-id", "--no-renames", "--name-status", base, id]).await;
    let diff: Vec<&str> = diff.split('\0').collect();
    let paths = |statuses: &str| -> Vec<&str> {
        diff.as_chunks().0.iter().filter(|[status, _]| statuses.contains(status)).map(|[_, path]| *path).collect()
    };
    let expected = json!({
        "tree_id": log[0], "parents": parents, "timestamp": rfc_3339(log[6]),
        "author": { "name": log[2], "email": log[3] }, "committer": { "name": log[4], "email": log[5] },
        "message": log[7], "message_truncated": false,
        "added": paths("A"), "removed": paths("D"), "modified": paths("MT"), "files_truncated": false,
    });
    for (field, value) in expected.as_object().unwrap() {
        assert_eq!(&commit[field], value, "{field} of\n{}", work.ok(["cat-file", "commit", id]).await);
    }
}

/// Git's raw date in the documented form. Git's own ISO form can have offsets and years that RFC 3339 does not allow.
fn rfc_3339(raw: &str) -> Option<String> {
    let (seconds, zone) = raw.split_once(' ')?;
    let zone = zone.parse::<i32>().ok().filter(|zone| zone.abs() < 2400).unwrap_or(0);
    let offset = jiff::tz::Offset::from_seconds(zone / 100 * 3600 + zone % 100 * 60).unwrap();
    Some(jiff::Timestamp::from_second(seconds.parse().unwrap()).ok()?.display_with_offset(offset).to_string())
}

async fn ancestors(work: &Checkout<'_>, tip: &str) -> BTreeSet<String> {
    work.ok(["rev-list", tip]).await.lines().map(String::from).collect()
}

async fn latest(world: &World, branch: &str) -> Value {
    let rows = world.client.query("SELECT payload FROM outbox_events", &[]).await.unwrap();
    let events = rows.iter().map(|row| serde_json::from_slice::<Value>(row.get(0)).unwrap());
    let events = events.filter(|event| event["ref"] == format!("refs/heads/{branch}"));
    events.max_by_key(|event| event["sequence"].as_i64()).unwrap()
}

async fn listed(world: &World, branch: &str) -> Vec<String> {
    let event = latest(world, branch).await;
    event["commits"].as_array().unwrap().iter().map(|commit| commit["id"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn branches_pushed_together_do_not_hide_each_others_commits() {
    let world = World::new().await;
    let repo = world.repository("app").await;
    let work = world.clone_of(&repo, "work").await;
    let mut commits = Vec::new();
    for branch in ["main", "feature", "z", "a"] {
        work.ok(["checkout", "-B", branch]).await;
        commits.push(work.commit("file", branch).await);
    }
    work.ok(["push", "origin", "main", "feature"]).await;
    world.capture(&repo).await;
    assert_eq!(listed(&world, "main").await, commits[..1]);
    assert_eq!(listed(&world, "feature").await, commits[1..2]);
    work.ok(["push", "origin", "z", "a"]).await;
    world.capture(&repo).await;
    assert_eq!(listed(&world, "z").await, commits[2..3]);
    assert_eq!(listed(&world, "a").await, commits[2..]);
}

/// Importers and rebases give many commits the same date.
#[tokio::test]
async fn commits_with_equal_dates_are_counted_and_ordered_as_git_does() {
    let world = World::new().await;
    let repo = world.repository("app").await;
    let work = world.clone_of(&repo, "work").await;
    let mut stream = String::new();
    for mark in 1..=1_000 {
        write!(stream, "commit refs/heads/main\nmark :{mark}\ncommitter A <a@x> 9 +0000\ndata 4\n{mark:04}\n").unwrap();
        match mark % 3 {
            0 if mark > 900 => writeln!(stream, "from :{}", mark - 2).unwrap(),
            1 if mark > 901 => writeln!(stream, "merge :{}", mark - 2).unwrap(),
            _ => {}
        }
    }
    work.feed(&["fast-import", "--quiet"], stream.as_bytes()).await;
    work.ok(["push", "origin", "main"]).await;
    world.capture(&repo).await;
    let expected = work.ok(["rev-list", "--date-order", "--reverse", "-100", "main"]).await;
    assert_eq!(listed(&world, "main").await.join("\n"), expected);
    work.ok(["push", "origin", "main~960:refs/heads/old"]).await;
    world.capture(&repo).await;
    assert_eq!(latest(&world, "old").await["total_commits"], 0);
}

#[tokio::test]
async fn the_boundary_of_a_shallow_history_is_a_root_commit() {
    let world = World::new().await;
    let repo = world.repository("app").await;
    let work = world.clone_of(&repo, "work").await;
    world.bare(&repo).ok(["config", "receive.shallowUpdate", "true"]).await;
    work.commit("one", "1").await;
    let boundary = work.commit("two", "2").await;
    std::fs::write(work.path().join(".git/shallow"), format!("{boundary}\n")).unwrap();
    work.ok(["push", "origin", "main"]).await;
    world.capture(&repo).await;
    let event = latest(&world, "main").await;
    assert_commit_agrees(&work, &event["head_commit"]).await;
    assert_eq!((&event["total_commits"], &event["incomplete"]), (&json!(1), &json!([])));
}

/// A clone does not fetch `refs/replace/*`, so a build sees the original commit.
#[tokio::test]
async fn replacement_objects_are_ignored() {
    let world = World::new().await;
    let repo = world.repository("app").await;
    let work = world.clone_of(&repo, "work").await;
    let (first, second) = (work.commit("one", "1").await, work.commit("two", "2").await);
    work.ok(["push", "origin", "main", &format!("{first}:refs/replace/{second}")]).await;
    world.capture(&repo).await;
    assert_commit_agrees(&work, &latest(&world, "main").await["head_commit"]).await;
}
