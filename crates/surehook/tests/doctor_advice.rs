//! The commands that `doctor` suggests must parse, including those for conditions that no other test produces.

use clap::Parser as _;
use surehook::Cli;

const TOKEN_ID: &str = "0d9bd7e6-2a53-4a4c-9d5e-6f0f9a3b8c11";

#[test]
fn suggested_commands_parse() {
    let mut checked = 0;
    for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../surehook-app/src/alerts/doctor")).unwrap() {
        let source = std::fs::read_to_string(file.unwrap().path()).unwrap();
        for rest in source.split(": surehook ").skip(1) {
            let arguments = rest.split(['"', '\\']).next().unwrap().replace("{token_id}", TOKEN_ID);
            let command = format!("surehook {arguments}").replace(['{', '}'], "");
            let words = command.split_whitespace().map(|word| word.trim_matches('\''));
            Cli::try_parse_from(words).unwrap_or_else(|error| panic!("{command}: {error}"));
            checked += 1;
        }
    }
    assert!(checked > 0);
}
