//! The commands that `doctor` suggests must parse, including those for conditions that no other test produces.

use clap::Parser as _;
use surehook::cli::Cli;

#[test]
fn suggested_commands_parse() {
    let mut checked = 0;
    for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../surehook-app/src/doctor")).unwrap() {
        let source = std::fs::read_to_string(file.unwrap().path()).unwrap();
        for rest in source.split(": surehook ").skip(1) {
            let command = format!("surehook {}", rest.split(['"', '\\']).next().unwrap()).replace(['{', '}'], "");
            Cli::try_parse_from(command.split_whitespace()).unwrap_or_else(|error| panic!("{command}: {error}"));
            checked += 1;
        }
    }
    assert!(checked > 0);
}
