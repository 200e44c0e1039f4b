//! Invalid imports are rejected with advice and leave nothing behind.

use std::path::Path;

use super::support::{Fixture, all_files};

impl Fixture {
    /// Runs an import that must fail without changing the disk or the database, and returns the error.
    async fn refused(&self, path: &Path, more: &[&str]) -> String {
        let rows = "SELECT count(*) FROM repositories";
        let (files, known) = (all_files(&self.path("")), self.world.count(rows).await);
        let (problem, advice) = self.fails(&[&["repo", "import", path.to_str().unwrap()], more].concat());
        assert!(all_files(&self.path("")) == files, "{problem} left something");
        assert_eq!(self.world.count(rows).await, known, "{problem}");
        format!("{problem} {advice}")
    }
}

#[tokio::test]
async fn unsupported_paths_are_rejected_without_changes() {
    let fixture = Fixture::new().await;
    let (bare, _, _) = fixture.with_a_commit("app.git").await;
    let with_tree = fixture.path("tree");
    fixture.world.git.ok(["clone", "--quiet", bare.path().to_str().unwrap(), with_tree.to_str().unwrap()]).await;
    let linked = fixture.path("linked");
    bare.ok(["worktree", "add", "--quiet", linked.to_str().unwrap(), "main"]).await;
    let table = fixture.bare("table.git").await;
    table.ok(["config", "core.repositoryFormatVersion", "1"]).await;
    table.ok(["config", "extensions.refStorage", "reftable"]).await;
    std::fs::create_dir(fixture.path("empty")).unwrap();
    for (path, expected) in [
        (fixture.path("none"), "No such file"),
        (fixture.path("empty"), "is not a bare repository: it has no HEAD"),
        (with_tree.clone(), "is not a bare repository: it has a work tree"),
        (with_tree.join(".git"), "is not a bare repository: it has a work tree"),
        (linked, "is not a bare repository: it has a work tree"),
        (bare.path().join("worktrees/linked"), "directory of a linked worktree"),
        (bare.path().join("config"), "is not a bare repository"),
        (table.path().to_owned(), "refs migrate --ref-format=files"),
    ] {
        let message = fixture.refused(&path, &[]).await;
        assert!(message.contains(expected), "{path:?}: {message}");
    }
}

#[tokio::test]
async fn duplicate_names_paths_and_ids_are_rejected() {
    let fixture = Fixture::new().await;
    let (bare, _, _) = fixture.with_a_commit("app.git").await;
    let (other, _) = (fixture.bare("other.git").await, fixture.world.run(&["repo", "create", "taken"]));
    let message = fixture.refused(other.path(), &["--name", "taken"]).await;
    assert!(message.contains("repository taken already exists") && message.contains("--name"), "{message}");
    let message = fixture.refused(other.path(), &["--name", "no good"]).await;
    assert!(message.contains("is not a valid repository name"), "{message}");
    fixture.import(&bare, &[]);
    let link = fixture.path("link.git");
    std::os::unix::fs::symlink(bare.path(), &link).unwrap();
    let again = fixture.path("sub/../app.git");
    std::fs::create_dir(fixture.path("sub")).unwrap();
    for (path, more) in
        [(bare.path(), &[][..]), (bare.path(), &["--name", "b"]), (&link, &[]), (&again, &["--name", "c"])]
    {
        let message = fixture.refused(path, more).await;
        assert!(message.contains("is already watched as app"), "{path:?}: {message}");
    }
    let copy = fixture.path("copy.git");
    let copied = std::process::Command::new("cp").arg("-a").args([bare.path(), &copy]).status().unwrap();
    assert!(copied.success());
    let message = fixture.refused(&copy, &["--name", "d"]).await;
    assert!(
        message.contains("has the same id as app") && message.contains("--unset surehook.repositoryId"),
        "{message}"
    );
    fixture.world.git.at(&copy).ok(["config", "--unset", "surehook.repositoryId"]).await;
    fixture.import(&fixture.world.git.at(&copy), &["--name", "d"]);
    other.ok(["config", "surehook.repositoryId", "6f9619ff-8b86-d011-b42d-00c04fc964ff"]).await;
    let message = fixture.refused(other.path(), &[]).await;
    assert!(message.contains("by another surehook"), "{message}");
    let hosted = fixture.world.data().join("repositories/taken.git");
    let message = fixture.refused(&hosted, &["--name", "e"]).await;
    assert!(message.contains("directory of hosted repositories"), "{message}");
    let (problem, _) = fixture.fails(&["repo", "detach", "taken"]);
    assert!(problem.contains("not watched"), "{problem}");
    let (problem, advice) = fixture.fails(&["repo", "delete", "app", "--yes"]);
    assert!(problem.contains("is watched") && advice.contains("repo detach app"), "{problem} {advice}");
}

#[tokio::test]
async fn failed_import_is_rolled_back() {
    let fixture = Fixture::new().await;
    let (bare, _, _) = fixture.with_a_commit("app.git").await;
    // An unreadable ref has no known value to start from.
    std::fs::write(bare.path().join("refs/heads/broken"), "nothing good\n").unwrap();
    let message = fixture.refused(bare.path(), &[]).await;
    assert!(message.contains("refs/heads/broken"), "{message}");
    std::fs::remove_file(bare.path().join("refs/heads/broken")).unwrap();
    fixture.import(&bare, &[]);
}

#[tokio::test]
async fn interrupted_import_or_detach_can_be_repeated() {
    let fixture = Fixture::new().await;
    let (bare, _, _) = fixture.with_a_commit("app.git").await;
    let before = fixture.import(&bare, &[]);
    for state in ["creating", "deleting"] {
        let half = fixture.world.sql.execute("UPDATE repositories SET state = $1", &[&state]).await.unwrap();
        assert_eq!(half, 1);
        let message = fixture.refused(bare.path(), &["--name", "other"]).await;
        assert!(message.contains("was interrupted") && message.contains("repo detach app"), "{message}");
        // A starting server does not finish operations on imported repositories.
        drop(fixture.world.serve());
        assert_eq!(fixture.world.json(&["repo", "show", "app"])["state"], state);
        if state == "creating" {
            assert_eq!(fixture.import(&bare, &[])["repository_id"], before["repository_id"]);
        } else {
            fixture.world.run(&["repo", "detach", "app"]);
            assert!(!bare.path().join("hooks/post-receive").exists());
        }
    }
}
