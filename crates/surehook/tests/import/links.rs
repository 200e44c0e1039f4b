//! A path is followed as the operator typed it.

use crate::world::World;

#[tokio::test]
async fn a_relative_path_includes_the_link_through_which_the_shell_entered_its_directory() {
    let world = World::new().await;
    let root = world.git.path().canonicalize().unwrap();
    let link = root.join("srv");
    std::fs::create_dir(root.join("disk1")).unwrap();
    std::os::unix::fs::symlink("disk1", &link).unwrap();
    // A program that starts the command in another directory leaves an outdated variable.
    for (name, variable, expected) in [("app.git", &link, 1), ("site.git", &root, 0)] {
        world.git.ok(["init", "--quiet", "--bare", link.join(name).to_str().unwrap()]).await;
        let mut command = world.command(&world.database_url, &["repo", "import", name]);
        let output = command.current_dir(&link).env("PWD", variable).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let sql = format!("SELECT count(*) FROM repositories WHERE typed_path LIKE '%/{name}'");
        assert_eq!(world.count(&sql).await, expected, "{name}");
    }
}
