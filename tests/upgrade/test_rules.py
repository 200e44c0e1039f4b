"""The gate's comparisons accept compatible changes and reject the others."""

import copy
import json
import os
import subprocess
import tempfile
import unittest
from pathlib import Path

import behavior
import corrections
import formats
import openapi
from rust_api import Api

RELEASED_CRATE = """
pub mod old {
    pub struct Outcome;
    pub trait Sink { fn put(&self, outcome: Outcome); }
    impl Outcome { pub fn new() -> Self { Self } }
    pub fn run(_: &dyn Sink) -> Option<Outcome> { None }
}
pub mod other { pub struct Outcome; }
pub struct Unique;
pub fn unique() -> Unique { Unique }
#[doc(hidden)] pub fn hidden() {}
mod private { pub struct Guard; }
pub fn lock() -> private::Guard { private::Guard }
"""
RENAMED_CRATE = """
pub mod new {
    pub struct Verdict;
    pub trait Target { fn put(&self, outcome: Verdict); }
    #[doc(hidden)] #[deprecated] pub fn run(_: &dyn Target) -> Option<Verdict> { None }
    pub use self::{Target as Sink, Verdict as Outcome};
}
#[doc(hidden)] pub use new as old;
mod compat { impl crate::new::Verdict { #[doc(hidden)] pub fn new() -> crate::new::Verdict { Self } } }
pub mod other { pub struct Reply; pub struct Unique; pub use self::Reply as Outcome; }
pub struct Single;
#[doc(hidden)] pub use Single as Unique;
pub fn unique() -> Single { Single }
pub fn hidden() {}
mod private { pub struct Permit; }
pub fn lock() -> private::Permit { private::Permit }
"""


def document(name, source, directory, *options):
    command = ["rustdoc", "-", f"--crate-name={name}", "--edition=2021", "-o", directory, *options]
    command += ["-Zunstable-options", "--output-format=json", "--document-hidden-items"]
    environment = os.environ | {"RUSTC_BOOTSTRAP": "1"}
    subprocess.run(command, input=source, text=True, check=True, cwd=formats.ROOT, env=environment)
    return json.loads((Path(directory) / f"{name}.json").read_text())


def rust_api(source, internal_source=""):
    with tempfile.TemporaryDirectory() as directory:
        command = ["rustc", "-", "--crate-name=inner", "--crate-type=lib", "--edition=2021", "--emit=metadata"]
        subprocess.run(
            [*command, "--out-dir", directory], input=internal_source, text=True, check=True, cwd=formats.ROOT
        )
        public = document("demo", source, directory, f"--extern=inner={directory}/libinner.rmeta")
        return Api([public], [document("inner", internal_source, directory)])


class RustRules(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.released = rust_api(RELEASED_CRATE).snapshot()

    def broken_paths(self, source, internal_source=""):
        holds = rust_api(source, internal_source).checker(self.released)
        return {line.split()[0] for line in self.released if not holds(line)}

    def test_snapshot_includes_hidden_items(self):
        self.assertIn("demo::unique fn () -> Unique", self.released)
        self.assertIn("demo::hidden fn () -> ()", self.released)

    def test_items_of_an_internal_crate_are_checked_through_their_re_exports(self):
        facade = "pub use inner::{Unique, hidden, lock, old, other, unique};"
        self.assertEqual(self.broken_paths(facade, RELEASED_CRATE), set())
        changed = RELEASED_CRATE.replace("pub fn new() -> Self", "pub fn new(_: u8) -> Self")
        self.assertEqual(self.broken_paths(facade, changed), {"demo::old::Outcome::new"})
        self.assertEqual(self.broken_paths(facade.replace("lock, ", ""), RELEASED_CRATE), {"demo::lock"})

    def test_a_recorded_re_export_needs_only_its_path(self):
        released = ["demo::Unique re-export", "demo::lock re-export"]
        holds = rust_api("pub use inner::Unique;", RELEASED_CRATE).checker(released)
        self.assertEqual(list(map(holds, released)), [True, False])

    def test_hidden_renamed_and_moved_items_pass(self):
        self.assertEqual(self.broken_paths(RENAMED_CRATE), set())

    def test_another_type_with_the_released_name_fails(self):
        source = RENAMED_CRATE.replace("Option<Verdict>", "Option<crate::other::Outcome>")
        source = source.replace("-> Single { Single }", "-> other::Unique { other::Unique }")
        self.assertEqual(self.broken_paths(source), {"demo::old::run", "demo::unique"})

    def test_rename_without_an_alias_fails(self):
        source = RENAMED_CRATE.replace("#[doc(hidden)] pub use Single as Unique;", "")
        self.assertEqual(self.broken_paths(source), {"demo::Unique", "demo::unique"})


def json_content(name):
    return {"content": {"application/json": {"schema": {"$ref": f"#/components/schemas/{name}"}}}}


def object_schema():
    properties = {"name": {"type": "string"}, "state": {"type": "string", "enum": ["on", "off"]}}
    return {"type": "object", "required": ["name"], "properties": properties}


OPERATION = {
    "operationId": "create",
    "parameters": [{"in": "query", "name": "force", "schema": {"type": "boolean"}}],
    "requestBody": json_content("In"),
    "responses": {"200": json_content("Out")},
}
DOCUMENT = {
    "paths": {"/things": {"post": OPERATION}},
    "components": {"schemas": {"In": {"allOf": [object_schema()]}, "Out": object_schema()}},
}


class OpenApiRules(unittest.TestCase):
    def is_compatible(self, edit):
        """`edit` changes the operation, the schema of its request or that of its response."""
        document = copy.deepcopy(DOCUMENT)
        schemas = document["components"]["schemas"]
        edit(document["paths"]["/things"], schemas["In"]["allOf"][0], schemas["Out"])
        current = set(openapi.describe(document))
        return all(line in current or openapi.is_implied(line, current) for line in openapi.describe(DOCUMENT))

    def test_additions_pass(self):
        for name, edit in {
            "method": lambda route, _, __: route.update(put=OPERATION),
            "optional input": lambda _, request, __: request["properties"].update(note={"type": "string"}),
            "input no longer required": lambda _, request, __: request["required"].clear(),
            "nullable input": lambda _, request, __: request["properties"]["name"].update(type=["string", "null"]),
            "guaranteed field": lambda _, __, response: response["required"].append("state"),
            "value": lambda _, __, response: response["properties"]["state"]["enum"].append("paused"),
        }.items():
            self.assertTrue(self.is_compatible(edit), name)

    def test_breaking_changes_fail(self):
        for name, edit in {
            "route": lambda route, _, __: route.clear(),
            "parameter": lambda route, _, __: route["post"]["parameters"].clear(),
            "required parameter": lambda route, _, __: route["post"]["parameters"][0].update(required=True),
            "request field": lambda _, request, __: request["properties"].pop("state"),
            "required field": lambda _, request, __: request["required"].append("state"),
            "request value": lambda _, request, __: request["properties"]["state"]["enum"].pop(),
            "response field": lambda _, __, response: response["properties"].pop("state"),
            "response value": lambda _, __, response: response["properties"]["state"]["enum"].pop(),
            "optional field": lambda _, __, response: response["required"].clear(),
            "nullable field": lambda _, __, response: response["properties"]["name"].update(type=["string", "null"]),
            "type": lambda _, __, response: response["properties"]["name"].update(type="integer"),
        }.items():
            self.assertFalse(self.is_compatible(edit), name)


class BehaviorRules(unittest.TestCase):
    PUSH = "RepositoryPushed of acme/app at healthy"

    def changes(self, edit):
        released = {self.PUSH: [{"body": {"ref": "main", "pusher": None, "commits": [{"id": "1"}], "build": "{}"}}]}
        current = copy.deepcopy(released)
        edit(current, current[self.PUSH][0]["body"])
        return behavior.changes(released, current)

    def test_added_fields_pass(self):
        self.assertEqual(self.changes(lambda _, body: body.update(note="new")), [])
        self.assertEqual(self.changes(lambda _, body: body["commits"][0].update(note="new")), [])

    def test_any_other_change_is_named(self):
        for expected, edit in {
            ".body.ref: was removed": lambda _, body: body.pop("ref"),
            '.body.ref: "main" became "topic"': lambda _, body: body.update(ref="topic"),
            '.body.build: "{}" became {}': lambda _, body: body.update(build={}),
            ".body.commits: had 1 entries, and has 0": lambda _, body: body["commits"].clear(),
            "at healthy: had 1 entries, and has 0": lambda results, _: results.clear(),
            "open alert: had 0 entries, and has 1": lambda results, _: results.update({"open alert": [{}]}),
        }.items():
            [change] = self.changes(edit)
            self.assertTrue(change.endswith(expected), change)

    def test_a_correction_requires_its_new_value(self):
        for correction, numbers in corrections.CORRECTIONS.items():
            for number in numbers:
                expected = self.recording(number)
                correction(expected)
                self.assertNotEqual(behavior.changes(expected, self.recording(number)), [], (correction, number))

    def test_the_loss_of_the_pages_about_missing_builds_fails(self):
        for number in formats.numbers()[2:]:
            expected = corrections.corrected(number, self.recording(number))
            current = {cause: each for cause, each in expected.items() if not cause.startswith("alert build_missing")}
            lost = "alert build_missing of unbuilt at pager: had 1 entries, and has 0"
            self.assertIn(lost, behavior.changes(expected, current))

    def recording(self, number):
        return json.loads((formats.directory(number) / behavior.RECORDING).read_text())["results"]
