"""Compares JSON with what a release produced. Objects may gain fields, and nothing else may change."""

import json


def differences(released, current, path, is_unstable=lambda _path: False):
    """Describes each difference in one line. A field with an unstable path must exist, and can have any value."""
    if isinstance(released, dict) and isinstance(current, dict):
        for name in released:
            if name not in current:
                yield f"{path}.{name}: was removed"
            elif not is_unstable(f"{path}.{name}"):
                yield from differences(released[name], current[name], f"{path}.{name}", is_unstable)
    elif isinstance(released, list) and isinstance(current, list):
        if len(released) != len(current):
            yield f"{path}: had {len(released)} entries, and has {len(current)}"
        else:
            for pair in zip(released, current, strict=True):
                yield from differences(*pair, f"{path}[]", is_unstable)
    elif released != current:
        yield f"{path}: {json.dumps(released)} became {json.dumps(current)}"
