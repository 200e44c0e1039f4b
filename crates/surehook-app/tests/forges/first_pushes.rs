//! Which refs of a newly listed repository are sent.

use jiff::SignedDuration;
use serde_json::json;
use surehook_app::repositories::lifecycle;
use surehook_testkit::forge::{Dialect, Fault};
use surehook_testkit::receiver::MockResponse;

use super::new_site;

#[tokio::test]
async fn first_pushes_arrive_and_forks_and_imports_send_nothing_old() {
    // GitHub does not show that an import is still running.
    for dialect in [Dialect::Github, Dialect::Gitlab] {
        let site = new_site(dialect).await;
        site.create("other/source", &["v1", "v2"]);
        site.mock.create("acme/first");
        site.connect(json!({})).await;

        site.create("acme/new", &["v1"]);
        site.mock.fork("other/source", "acme/fork");
        site.mock.commit("acme/fork", "main");
        site.mock.git("acme/fork", ["branch", "topic", "v1"]);
        site.mock.git("other/source", ["tag", "--delete", "v2"]);
        site.mock.create("acme/import");
        site.mock.update("acme/import", |repository| {
            repository.is_import = true;
            repository.is_importing = true;
        });
        site.sync().await;
        let expected =
            ["acme/fork created topic", "acme/fork updated main", "acme/new created main", "acme/new created v1"];
        assert_eq!(site.events().await, expected, "{dialect:?}");
        assert_eq!(site.test.count("SELECT count(*) FROM repository_refs WHERE hold IS NOT NULL").await, 1, "v2");

        site.copy_refs("other/source", "acme/import");
        site.mock.update("acme/import", |repository| repository.is_importing = false);
        site.sync().await;
        site.fetch("acme/import").await;
        site.assert_no_events().await;
        site.push("acme/import").await;
        assert_eq!(site.events().await, ["acme/import updated main"]);
    }
}

#[tokio::test]
async fn history_is_skipped_or_held_whatever_the_forges_clock() {
    let site = new_site(Dialect::Gitlab).await;
    site.mock.set_clock_offset(SignedDuration::from_hours(-2));
    let tags = Vec::from_iter((0..11).map(|number| format!("v{number}")));
    site.create("other/source", &Vec::from_iter(tags.iter().map(String::as_str)));
    site.mock.update("other/source", |repository| repository.created_at -= SignedDuration::from_hours(24));
    site.create("acme/excluded", &["v1"]);
    site.connect(json!({ "excludes": ["acme/excluded"] })).await;

    site.mock.create("acme/mirrored");
    site.sync().await;
    site.copy_refs("other/source", "acme/mirrored");
    site.fetch("acme/mirrored").await;
    assert_eq!(site.events().await, ["acme/mirrored created main"]);
    let plain = Box::pin(lifecycle::confirm(&site.test.app, "acme/mirrored", Default::default())).await;
    let refusal = plain.unwrap_err().with_hint().to_string();
    assert!(refusal.contains("--skip") && refusal.contains("--send"), "{refusal}");
    site.assert_no_events().await;
    assert_eq!(site.send_held_refs("acme/mirrored").await, 11);
    assert_eq!(site.events().await.len(), 11);
    site.push("acme/mirrored").await;
    assert_eq!(site.events().await, ["acme/mirrored updated main"]);

    site.mock.rename("other/source", "acme/group/transferred");
    assert_eq!(site.update(json!({ "excludes": ["mirrored"] })).await["repositories"], 2);
    site.mock.commit("acme/mirrored", "while-excluded");
    assert_eq!(site.update(json!({ "excludes": [""] })).await["repositories"], 3);
    site.assert_no_events().await;
    for name in ["acme/excluded", "acme/group/transferred", "acme/mirrored"] {
        site.push(name).await;
        assert_eq!(site.events().await, [format!("{name} updated main")]);
    }
    assert_eq!(site.test.count("SELECT count(*) FROM repository_refs WHERE hold IS NOT NULL").await, 0);

    site.mock.create("acme/sha256");
    let config = "[core]\nbare = true\nrepositoryformatversion = 1\n[extensions]\nobjectformat = sha256\n";
    std::fs::write(site.mock.path("acme/sha256").join("config"), config).unwrap();
    site.sync().await;
    site.push("acme/sha256").await;
    assert_eq!(site.events().await, ["acme/sha256 created main"]);

    // The previous listing should have had a repository that was created a minute before it.
    site.create("acme/late", &[]);
    let mut created_at = jiff::Timestamp::UNIX_EPOCH;
    site.mock.update("acme/late", |repository| created_at = repository.created_at);
    let later = format!("UPDATE forges SET listed_at = '{created_at}'::timestamptz + interval '1 minute'");
    site.test.execute(&later).await;
    site.sync().await;
    site.assert_no_events().await;
    assert_eq!(site.skip_held_refs("acme/late").await, 1);
}

#[tokio::test]
async fn refs_that_predate_a_new_repository_are_held_except_for_its_main_branch() {
    for dialect in [Dialect::Github, Dialect::Gitea] {
        let site = new_site(dialect).await;
        site.create("other/source", &["v1"]);
        site.mock.commit("other/source", "old");
        site.connect(json!({})).await;
        for (name, refs_age_h) in [("acme/fresh", 1), ("acme/migrated", 48), ("acme/single", 48)] {
            site.mock.create(name);
            site.mock.update(name, |repository| repository.created_at += SignedDuration::from_hours(refs_age_h));
        }
        site.copy_refs("other/source", "acme/fresh");
        site.copy_refs("other/source", "acme/migrated");
        site.mock.commit("acme/single", "trunk");
        site.sync().await;

        let mut expected = vec!["acme/fresh created main", "acme/migrated created main", "acme/single created trunk"];
        // Gitea would have marked an import.
        if dialect == Dialect::Gitea {
            expected.extend(["acme/fresh created old", "acme/fresh created v1"]);
            expected.sort_unstable();
        } else {
            assert_eq!(site.skip_held_refs("acme/fresh").await, 2);
        }
        assert_eq!(site.events().await, expected, "{dialect:?}");
        site.send_held_refs("acme/migrated").await;
        assert_eq!(site.events().await, ["acme/migrated created old", "acme/migrated created v1"]);
    }
}

#[tokio::test]
async fn a_fork_whose_parent_cannot_be_looked_up_waits_alone() {
    let site = new_site(Dialect::Github).await;
    site.create("other/source", &["v1"]);
    site.mock.create("acme/first");
    site.connect(json!({})).await;

    site.create("acme/new", &[]);
    site.mock.fork("other/source", "acme/fork");
    site.mock.git("acme/fork", ["branch", "topic", "v1"]);
    site.mock.fail(Fault::Route("/repositories/", MockResponse::status(502)));
    site.sync().await;
    assert_eq!(site.events().await, ["acme/new created main"]);

    site.mock.recover();
    site.sync().await;
    assert_eq!(site.events().await, ["acme/fork created topic"]);
}
