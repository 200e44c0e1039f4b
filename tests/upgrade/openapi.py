"""Describes an OpenAPI document as facts that a client may rely on. A compatible document has the same facts and more.

References are expanded, so the names of schemas do not matter. A request may accept more types and values, and may
require fewer inputs. A response may gain fields and values, but a field that was always present or never null stays so.
"""

import re


def describe(document):
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            # The name of a path parameter is not part of a request.
            route = f"api {method.upper()} {re.sub(r'{[^}]*}', '{}', path)}"
            yield f"{route} operation {operation['operationId']}"
            yield from request_facts(document, route, path, operation)
            for status, response in operation["responses"].items():
                yield f"{route} response {status}"
                for media_type, content in response.get("content", {}).items():
                    yield f"{route} response {status} {media_type}"
                    # All operations share one schema for errors.
                    subject = f"{route} response {status} $" if status.startswith("2") else f"api {media_type} $"
                    yield from schema_facts(document, subject, content["schema"], is_request=False)


def is_implied(line, current):
    """Whether the facts in `current` require only inputs that the released fact `line` required too."""
    subject, separator, names = line.partition(" requires [")
    prefix = subject + separator
    required = [other.removeprefix(prefix) for other in current if separator and other.startswith(prefix)]
    return any(set(each[:-1].split()) <= set(names[:-1].split()) for each in required)


def requirement(subject, names):
    return f"{subject} requires [{' '.join(sorted(names))}]"


def request_facts(document, route, path, operation):
    body = operation.get("requestBody", {})
    required = ["body"] if body.get("required") else []
    for parameter in operation.get("parameters", []):
        name = f"{parameter['in']}:{parameter['name']}"
        if parameter["in"] == "path":
            name = f"path:{re.findall(r'{([^}]*)}', path).index(parameter['name'])}"
        elif parameter.get("required"):
            required.append(name)
        yield from schema_facts(document, f"{route} {name}", parameter["schema"], is_request=True)
    yield requirement(route, required)
    for media_type, content in body.get("content", {}).items():
        yield f"{route} request {media_type}"
        yield from schema_facts(document, f"{route} request $", content["schema"], is_request=True)


def schema_facts(document, subject, schema, is_request):
    choices = alternatives(document, schema)
    types = {name for choice in choices for name in type_names(choice)}
    yield from (f"{subject} {name}" for name in types if is_request or name != "null" or len(types) == 1)
    if not is_request and not types & {"null", "any"}:
        yield f"{subject} never null"
    for choice in choices:
        yield from (f"{subject} value {value}" for value in choice.get("enum", []))
        if not is_request:
            yield from (f"{subject}.{name} required" for name in choice.get("required", []))
        elif "object" in type_names(choice):
            yield requirement(subject, choice.get("required", []))
        members = {f".{name}": member for name, member in choice.get("properties", {}).items()}
        members |= {"[]": choice.get("items"), ".*": choice.get("additionalProperties")}
        for suffix, member in members.items():
            if isinstance(member, dict):
                yield from schema_facts(document, subject + suffix, member, is_request)


def type_names(schema):
    names = schema.get("type", "any")
    return [names] if isinstance(names, str) else names


def alternatives(document, schema):
    """The schemas that a value can match, without references or combinators at their top level."""
    if "$ref" in schema:
        return alternatives(document, document["components"]["schemas"][schema["$ref"].rpartition("/")[2]])
    if choices := schema.get("oneOf", schema.get("anyOf")):
        return [each for choice in choices for each in alternatives(document, choice)]
    merged = [schema]
    for part in schema.get("allOf", []):
        merged = [merge(first, second) for first in merged for second in alternatives(document, part)]
    return merged


def merge(first, second):
    # A flattened optional struct is an object or null. Its parent is an object in both cases.
    if second.get("type") == "null":
        return first
    properties = first.get("properties", {}) | second.get("properties", {})
    return (
        first | second | {"properties": properties, "required": first.get("required", []) + second.get("required", [])}
    )
