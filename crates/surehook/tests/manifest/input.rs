//! How the command reports mistakes in a manifest, and the ways in which editors save one.

use super::{failure, stdout};
use crate::world::World;

const ENDPOINT: &str = "[endpoints.ci]\nurl = \"http://127.0.0.1:9/\"\nallow_private = true\n";

#[tokio::test]
async fn each_mistake_is_printed_with_its_file_and_line() {
    let world = World::new().await;
    for (line, expected) in
        [("repo = \"app\"", "Did you mean repositories?"), ("secret = { file = \"absent\" }", "absent: No such file")]
    {
        let error = failure(&mut world.apply_command(format!("[repositories.app]\n{ENDPOINT}{line}"), &[]));
        assert!(error.contains("manifest.toml, line 5: ") && error.contains(expected), "{line}: {error}");
    }

    world.write_beside("empty", "\n");
    let table = |name, line| format!("{}repositories = ['*']\n{line}\n", ENDPOINT.replace("ci", name));
    let unset = table("unset", "secret = { env = 'UNSET_FOR_THIS_TEST' }");
    let empty = table("empty", "secret = { file = 'empty' }");
    let errors = failure(&mut world.apply_command(unset + &empty, &[]));
    let [unset, empty, hint] = Vec::from_iter(errors.lines())[..] else { panic!("{errors}") };
    assert!(unset.contains("manifest.toml, line 5: ") && unset.contains("UNSET_FOR_THIS_TEST is not set"), "{errors}");
    assert!(empty.contains("manifest.toml, line 10: ") && empty.contains("the file empty is empty"), "{errors}");
    assert_eq!(hint, "Nothing was changed.");
}

#[tokio::test]
async fn encodings_line_endings_and_spacing_do_not_change_the_result() {
    let world = World::new().await;
    let manifest = format!("{ENDPOINT}repositories = [\"b/*\", \"a/*\"]\nbody_template = '''\n{{\"é\":\n1}}'''\n");
    world.apply(&manifest, &[]);
    let utf16 = Vec::from_iter(format!("\u{feff}{manifest}").encode_utf16().flat_map(u16::to_le_bytes));
    let variants = [
        format!("\u{feff}{manifest}"),
        manifest.replace('\n', "\r\n"),
        manifest.replace(" = ", "\t=  ").replace("[endpoints.ci]", "\n  [ endpoints . 'ci' ]  # CI"),
        manifest.replace("\"b/*\", \"a/*\"", "\n  \"a/*\",\n  \"b/*\",\n").trim_end().to_owned(),
    ];
    for variant in variants.map(String::into_bytes).into_iter().chain([utf16]) {
        assert_eq!(stdout(&mut world.apply_command(variant, &[])), "No changes.\n");
    }
    assert!(failure(&mut world.apply_command("", &[])).contains("The manifest is empty"));
    let latin1 = Vec::from_iter(manifest.chars().map(|c| u8::try_from(c).unwrap()));
    assert!(failure(&mut world.apply_command(latin1, &[])).contains("save the file as UTF-8"));
}
