//! Decides which of a test's commands run inside the test, instead of in a new process.

use crate::world::{World, program};

/// The commands with which tests create and read records. They depend on nothing that belongs to a process.
const COMMANDS: &[[&str; 2]] = &[
    ["alert", "list"],
    ["alert", "show"],
    ["delivery", "list"],
    ["dlq", "list"],
    ["endpoint", "add"],
    ["endpoint", "list"],
    ["endpoint", "pause"],
    ["endpoint", "resume"],
    ["endpoint", "set"],
    ["endpoint", "show"],
    ["event", "list"],
    ["job", "list"],
    ["repo", "create"],
    ["repo", "list"],
    ["repo", "show"],
    ["token", "create"],
    ["token", "list"],
];

/// An argument that contains one of these needs the template sandbox, or sets an option of the whole process.
const PROCESS_ARGUMENTS: &[&str] = &["template", "{{", "--config", "--data", "--server"];

/// The variables that only affect servers.
const SERVER_VARIABLES: &[&str] = &["CRASH_POINTS", "LOOP_CONTROL"];

impl World {
    /// Runs a command that must succeed, and returns its output. Returns `None` if the command needs the binary.
    pub(crate) fn run_in_process(&self, arguments: &[&str]) -> Option<String> {
        let needs_process = |argument: &&str| PROCESS_ARGUMENTS.iter().any(|part| argument.contains(part));
        let is_plain = COMMANDS.iter().any(|command| arguments.starts_with(command))
            && !arguments.iter().any(needs_process)
            && self.environment.iter().all(|(name, _)| SERVER_VARIABLES.contains(name));
        // The command would inherit a developer's settings.
        let has_own_variables = std::env::vars_os().any(|(name, _)| {
            name.to_str().is_some_and(|name| name.starts_with("SUREHOOK_") && name != "SUREHOOK_BINARY")
        });
        if !is_plain || has_own_variables || program() != env!("CARGO_BIN_EXE_surehook") {
            return None;
        }
        let data = self.data().to_str().unwrap();
        let installation = ["--config", "/dev/null", "--data", data, "--database-url", &self.database_url];
        match surehook::run_in_process(&[&installation, arguments].concat()) {
            Ok(output) => Some(output),
            Err(error) => panic!("{arguments:?}: {} {}", error.problem, error.advice),
        }
    }
}

#[tokio::test]
async fn a_command_prints_the_same_in_the_test_and_in_the_binary() {
    let world = World::new().await;
    world.run(&["token", "create", "--admin", "--note", "ci"]);
    let arguments = ["token", "list", "--json"];
    let without_clock =
        |text: &str| Vec::from_iter(text.lines().filter(|line| !line.contains("\"as_of\"")).map(String::from));
    let of_binary = world.command(&world.database_url, &arguments).output().unwrap().stdout;
    let output = world.run(&arguments);
    assert!(output.contains("\"ci\""), "{output}");
    assert_eq!(without_clock(&output), without_clock(&String::from_utf8(of_binary).unwrap()));
}
