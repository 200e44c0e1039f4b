//! What `apply` and `export` print, also through a server and after a failure.

use serde_json::json;
use surehook_testkit::forge::{Dialect, MockForge, TOKEN};

use super::{changes, stdout};
use crate::world::World;

const URL: &str = "https://bot:hidden-password@127.0.0.1:9/job?token=hidden-query&ref={{ ref }}";

/// Returns a manifest with every kind of resource and secret, and writes the files that it names.
fn full_manifest(world: &World, forge: &MockForge) -> String {
    let openssl = "req -x509 -newkey ed25519 -nodes -subj /CN=client -keyout client.key -out client.pem";
    stdout(std::process::Command::new("openssl").args(openssl.split(' ')).current_dir(world.git.path()));
    for (name, secret) in [("token", TOKEN), ("one", "hidden-one"), ("two", "hidden-two"), ("url", URL)] {
        world.write_beside(name, format!("{secret}\r\n"));
    }
    include_str!("../../../surehook-app/tests/manifest/full.toml").replace("{forge}", &forge.url())
}

async fn forge() -> MockForge {
    let forge = MockForge::start(Dialect::Gitea).await;
    for name in ["acme/api", "acme/old-site", "other/lib"] {
        forge.create(name);
        forge.commit(name, "main");
    }
    forge
}

#[tokio::test(flavor = "multi_thread")]
async fn previews_and_exports_are_printed_without_secrets() {
    let world = World::new().await;
    let forge = forge().await;
    let manifest = full_manifest(&world, &forge);
    let preview = stdout(&mut world.apply_command(&manifest, &["--dry-run"]));
    assert!(preview.contains("+ forge acme") && preview.contains("+ rate_max_per_s = 5"), "{preview}");
    assert_eq!(world.count("SELECT (SELECT count(*) FROM audit_log) + count(*) FROM endpoints").await, 0);

    let applied = world.apply(&manifest, &[]).to_string();
    let tables = world.json(&["export", "--reveal"]);
    assert_eq!(tables["repositories"]["team/app"]["forge_id"], 7);
    for text in [&preview, &applied, &tables.to_string()] {
        assert!(!["hidden-", TOKEN, "PRIVATE KEY"].iter().any(|secret| text.contains(secret)), "{text}");
    }
}

#[tokio::test]
async fn a_server_applies_the_clients_secrets_and_leaves_a_rotation_alone() {
    let world = World::new().await;
    let server = world.serve();
    let token = world.json(&["token", "create", "--admin"])["token"].as_str().unwrap().to_owned();
    let remotely = |mut command: std::process::Command, secret: &str| {
        command.args(["--server", &format!("http://{}", server.address)]);
        stdout(command.env("SUREHOOK_TOKEN", &token).env("CI_SECRET", secret))
    };
    let table = "url = 'http://127.0.0.1:9/'\nallow_private = true\nrepositories = ['app']";
    let manifest = format!(
        "[repositories.app]\n[endpoints.ci]\n{table}\nsecret = {{ env = 'CI_SECRET' }}\n[endpoints.chat]\n{table}"
    );
    let created = remotely(world.apply_command(&manifest, &[]), "first");
    assert_eq!(created.matches("secret, shown only once").count(), 1, "{created}");
    assert_eq!(remotely(world.command(&world.database_url, &["export"]), ""), world.run(&["export"]));

    let next = world.json(&["endpoint", "rotate-secret", "ci"])["secret"].as_str().unwrap().to_owned();
    let mut piped = world.command(&world.database_url, &["apply", "-f", "-"]);
    piped.stdin(std::fs::File::open(world.write_beside("piped", &manifest)).unwrap());
    assert_eq!(remotely(piped, "first"), "No changes.\n");
    assert!(remotely(world.apply_command(&manifest, &[]), &next).contains("~ endpoint ci"));
    let rotated = format!("SELECT count(*) FROM endpoints WHERE secret = '{next}' AND secret_next IS NULL");
    assert_eq!(world.count(&rotated).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_apply_reports_what_it_changed_and_the_next_one_continues() {
    let (world, forge) = (World::new().await, forge().await);
    let manifest = full_manifest(&world, &forge);
    let fail_with = async |table: &str, constraint: &str| {
        let sql = format!("ALTER TABLE {table} ADD CONSTRAINT fault {constraint}");
        world.sql.batch_execute(&sql).await.unwrap();
        let output = world.apply_command(&manifest, &[]).output().unwrap();
        world.sql.batch_execute(&format!("ALTER TABLE {table} DROP CONSTRAINT fault")).await.unwrap();
        let [listed, error] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
        assert!(output.status.code() == Some(1) && error.contains("Apply the file again"), "{listed}{error}");
        (listed, error)
    };
    let (_, error) = fail_with("repositories", "CHECK (NOT public_read)").await;
    assert!(error.contains("repository team/app: It was created, but without its settings"), "{error}");

    // The connection is saved, but the repository that an endpoint names is not.
    let (listed, error) = fail_with("remotes", "CHECK (connection_id IS NULL)").await;
    for text in ["~ repository team/app", "+ remote vendor/lib", "+ forge acme", "hook secret", "Created 2, updated 1"]
    {
        assert!(listed.contains(text), "{text}: {listed}");
    }
    assert!(error.contains("endpoint ci-eu") && !listed.contains("endpoint"), "{listed}{error}");

    // The second endpoint fails at its commit, which validation does not reach.
    let (listed, error) = fail_with("endpoints", "EXCLUDE ((1) WITH =) INITIALLY DEFERRED").await;
    assert!(listed.contains("+ endpoint ci-eu") && error.contains("endpoint ci.eu"), "{listed}{error}");
    let connection = world.json(&["forge", "show", "acme"]);
    assert_eq!([&connection["repositories"], &connection["pending"]], [1, 0]);

    assert_eq!(changes(&world.apply(&manifest, &[])), ["create endpoint ci.eu"]);
    assert_eq!(world.apply(&manifest, &[])["changes"], json!([]));
}
