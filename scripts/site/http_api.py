"""Writes the reference of the HTTP API: Redoc shows the OpenAPI document, and a list of routes makes it searchable."""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import urllib.request
from collections import defaultdict
from pathlib import Path
from typing import Any

TIMEOUT_S = 60
INTRODUCTION = """# All API routes

Each route links to its parameters and responses in the [API reference](index.html), which is generated from the
[OpenAPI document](openapi.json). [HTTP API](../docs/reference/api.md) explains tokens, lists and errors.
"""


def write_pages(binary: Path, redoc: Path, source: Path) -> list[str]:
    """Returns the entries for the table of contents."""
    directory = source / "api"
    directory.mkdir()
    document = read_document(binary)
    (directory / "routes.md").write_text(route_list(document))
    (directory / "openapi.json").write_text(json.dumps(document, indent=2))
    # Also as a script, because a page that is opened from disk cannot fetch a file.
    (directory / "openapi.js").write_text(f"const openapi = {json.dumps(document)};\n")
    shutil.copyfile(Path(__file__).with_name("api.html"), directory / "index.html")
    for name in ("bundles/redoc.standalone.js", "bundles/redoc.standalone.js.LICENSE.txt", "LICENSE"):
        shutil.copy(redoc / name, directory)
    return ["- [All API routes](api/routes.md)"]


def read_document(binary: Path) -> Any:
    """Only a running server has the OpenAPI document, so this starts one on a temporary installation."""
    environment = {"PATH": os.environ["PATH"], "SUREHOOK_CONFIG": os.devnull, "SUREHOOK_LOG": "error"}
    with tempfile.TemporaryDirectory(prefix="surehook-site.", dir="/var/tmp") as data:
        # Root runs PostgreSQL under another account.
        os.chmod(data, 0o755)
        command = [str(binary), "serve", "--data", data, "--listen", "127.0.0.1:0"]
        with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as server:
            try:
                assert server.stdout
                address = re.search(r"http://127\.0\.0\.1:\d+", server.stdout.readline())
                if not address:
                    sys.exit("surehook serve printed no address, so its OpenAPI document cannot be read")
                without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
                with without_proxy.open(f"{address[0]}/api/v1/openapi.json", timeout=TIMEOUT_S) as response:
                    return json.load(response)
            finally:
                server.terminate()
                server.communicate(timeout=TIMEOUT_S)


def route_list(document: Any) -> str:
    rows = defaultdict(list)
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            tag = operation["tags"][0]
            link = f"index.html#tag/{tag}/operation/{operation['operationId']}"
            rows[tag].append(f"- [`{method.upper()} {path}`]({link}): {operation['summary']}\n")
    return INTRODUCTION + "".join(f"\n## {tag}\n\n{''.join(rows[tag])}" for tag in sorted(rows))
