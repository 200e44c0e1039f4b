//! `surehook endpoint add` says where its secret came from, and owners share no secrets.

use std::fs::File;

use serde_json::Value;

use super::world::{program, world};

const SUPPLIED: &str = "a-supplied-secret";

#[tokio::test]
async fn endpoint_add_names_the_source_of_its_secret_without_printing_it() {
    let world = world().await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, SUPPLIED).unwrap();
    let path = file.path().to_str().unwrap();
    let cases: [(&str, &[&str], &str); 5] = [
        ("generated", &[], "The secret was generated."),
        ("environment", &[], "The secret came from the environment variable SUREHOOK_SECRET."),
        ("flag", &["--secret", SUPPLIED], "The secret came from --secret."),
        ("file", &["--secret-file", path], "The secret came from the file in --secret-file."),
        ("standard_input", &["--secret-file", "-"], "The secret came from standard input."),
    ];
    for (source, options, sentence) in cases {
        let add = |arguments: &[&str]| {
            let mut command = program();
            command.env("SUREHOOK_DATABASE_URL", world.database.url()).stdin(File::open(path).unwrap());
            // The options take precedence over the variable.
            command.envs((source != "generated").then_some(("SUREHOOK_SECRET", SUPPLIED)));
            command.args(["endpoint", "add", "--repo", "*", "--url", "https://ci.invalid/"]);
            let output = command.args(options).args(arguments).output().unwrap();
            assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
            let printed = String::from_utf8(output.stdout).unwrap();
            assert!(!printed.contains(SUPPLIED), "{printed}");
            printed
        };
        let text = add(&[source]);
        assert!(text.contains(sentence), "{text}");
        let json: Value = serde_json::from_str(&add(&[&format!("{source}-json"), "--json"])).unwrap();
        assert_eq!(json["secret_source"], source);
        assert_eq!(json.get("secret").is_some(), source == "generated");
    }
}

#[tokio::test]
async fn an_owned_endpoint_refuses_the_secret_of_the_environment() {
    const OWN: &str = "whsec_itsownitsownitsownitsownitsownit";
    let world = world().await;
    let add = |options: &[&str]| {
        let mut command = program();
        command.env("SUREHOOK_DATABASE_URL", world.database.url()).env("SUREHOOK_SECRET", SUPPLIED);
        command.args(["endpoint", "add", "hook", "--owner", "acme", "--url", "https://acme.invalid/"]);
        command.args(options).output().unwrap()
    };
    let refused = add(&[]);
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("Unset the variable"), "{refused:?}");

    assert!(add(&["--secret", OWN]).status.success());
    let secret: String = world.client.query_one("SELECT secret FROM endpoints", &[]).await.unwrap().get(0);
    assert_eq!(secret, OWN);
}

#[tokio::test]
async fn a_format_that_transmits_its_secret_refuses_that_of_the_environment() {
    const OWN: &str = "0123456789abcdef0123456789abcdef";
    let world = world().await;
    let add = |format: &str, options: &[&str]| {
        let mut command = program();
        command.env("SUREHOOK_DATABASE_URL", world.database.url()).env("SUREHOOK_SECRET", SUPPLIED);
        command.args(["endpoint", "add", format, "--format", format, "--url", "https://ci.invalid/"]);
        command.args(options).output().unwrap()
    };

    for (format, scope) in [("gitlab", "--repo=*"), ("pagerduty", "--alerts")] {
        let refused = add(format, &[scope]);
        assert_eq!(refused.status.code(), Some(1), "{refused:?}");
        assert!(String::from_utf8_lossy(&refused.stderr).contains("Unset the variable"), "{refused:?}");
        assert!(add(format, &[scope, "--secret", OWN]).status.success());
    }
    // These formats only sign with it.
    for format in ["gitea", "github"] {
        assert!(add(format, &["--repo=*"]).status.success());
    }

    let secrets = "SELECT array_agg(secret ORDER BY name) FROM endpoints";
    let secrets: Vec<String> = world.client.query_one(secrets, &[]).await.unwrap().get(0);
    assert_eq!(secrets, [SUPPLIED, SUPPLIED, OWN, OWN]);
}

#[tokio::test]
async fn doctor_fails_for_a_secret_that_an_owner_shares_with_somebody_else() {
    let world = world().await;
    let add = |name: &str, scope: &str, holder: &str| {
        let secret = format!("whsec_hush{holder:A<28}");
        let output = world.run(&["endpoint", "add", name, scope, "--secret", &secret, "--url", "https://a.invalid/"]);
        assert!(output.status.success(), "{output:?}");
    };
    let failures = || {
        let report: Value = serde_json::from_slice(&world.run(&["doctor", "--json"]).stdout).unwrap();
        assert!(!report.to_string().contains("hush"), "{report}");
        let findings = report["findings"].as_array().unwrap().iter();
        let shared = findings.filter(|finding| finding["check"] == "shared secret" && finding["result"] == "fail");
        Vec::from_iter(
            shared.map(|finding| finding["found"].as_str().unwrap().split(" share").next().unwrap().to_owned()),
        )
    };
    add("acme-1", "--owner=acme", "acme");
    add("acme-2", "--owner=acme", "acme");
    add("ci-1", "--repo=*", "ci");
    add("ci-2", "--repo=*", "ci");
    assert_eq!(failures(), [""; 0]);

    add("globex", "--owner=globex", "acme");
    add("initech", "--owner=initech", "ci");
    let both = ["the endpoints acme-1, acme-2, globex", "the endpoints ci-1, ci-2, initech"];
    assert_eq!(failures(), both);

    assert!(world.run(&["endpoint", "rotate-secret", "globex"]).status.success());
    assert_eq!(failures(), both, "the old secret still signs");
    assert!(world.run(&["endpoint", "rotate-secret", "globex", "--finish"]).status.success());
    assert!(world.run(&["endpoint", "remove", "initech"]).status.success());
    assert_eq!(failures(), [""; 0]);
}
