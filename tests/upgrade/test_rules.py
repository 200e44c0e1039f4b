"""The gate's comparisons accept compatible changes and reject the others."""

import copy
import unittest

import behavior
import corrections
import formats
import openapi
import recordings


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
        newest = formats.numbers()[-1]
        expected = corrections.corrected(newest, self.recording(newest))
        current = {cause: each for cause, each in expected.items() if not cause.startswith("alert build_missing")}
        lost = "alert build_missing of unbuilt at pager: had 1 entries, and has 0"
        self.assertIn(lost, behavior.changes(expected, current))

    def recording(self, number):
        return recordings.read(number, recordings.BEHAVIOR)["results"]
