//! A symbolic link in the path of a watch or an imported repository is pointed at a copy.

use std::os::unix::fs::symlink;
use std::path::Path;

use surehook_test_app::TestApp;

use super::{checkout, copy, create_bare, events, import, watch};

fn point(link: &Path, target: &str) {
    std::fs::remove_file(link).unwrap();
    symlink(target, link).unwrap();
}

#[tokio::test]
async fn pushes_through_a_changed_link_are_captured() {
    for is_watched in [true, false] {
        let test = TestApp::new().await;
        let root = test.git.path();
        create_bare(&test, &root.join("disk1/git/app.git")).await;
        symlink("disk1", root.join("srv")).unwrap();
        let path = root.join("srv/git/app.git");
        if is_watched {
            watch(&test, &root.join("srv/git")).await;
        } else {
            import(&test, &path).await;
        }
        let work = checkout(&test, &path).await;
        let first = work.commit("file", "first").await;
        test.push(&work, "HEAD:refs/heads/main").await;

        copy(&root.join("disk1"), &root.join("disk2"));
        point(&root.join("srv"), "disk2");
        let second = work.commit("file", "second").await;
        work.ok(["push", "--quiet", "origin", "HEAD:refs/heads/main"]).await;
        assert!(test.storage.follow_links().await.unwrap().is_empty());
        test.capture().await;
        assert_eq!(events(&test, 1).await, [format!("refs/heads/main {first} {second}")], "watched: {is_watched}");
        assert_eq!(test.count("SELECT count(*) FROM repositories").await, 1);
    }
}

#[tokio::test]
async fn a_link_into_another_watch_is_a_problem() {
    let test = TestApp::new().await;
    let root = test.git.path();
    create_bare(&test, &root.join("disk1/app.git")).await;
    create_bare(&test, &root.join("disk2/site.git")).await;
    symlink("disk1", root.join("srv")).unwrap();
    watch(&test, &root.join("srv")).await;
    watch(&test, &root.join("disk2")).await;
    for (target, problems) in [("disk2", 1), ("nowhere", 0), ("disk1", 0)] {
        point(&root.join("srv"), target);
        assert_eq!(test.storage.follow_links().await.unwrap().len(), problems, "{target}");
    }
}
