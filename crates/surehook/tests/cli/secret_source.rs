//! `surehook endpoint add` says where its secret came from.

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
