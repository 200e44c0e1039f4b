"""A client for surehook's HTTP API."""

import json
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from django.conf import settings

TIMEOUT_S = 30


class ApiError(Exception):
    """A response with an error status."""

    def __init__(self, status: int, code: str, message: str) -> None:
        super().__init__(message)
        self.status = status
        self.code = code


def call(token: str, method: str, route: str, body: dict[str, Any] | None = None) -> Any:
    """Returns the decoded response. Raises ApiError, or OSError if surehook is unavailable."""
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    data = None if body is None else json.dumps(body).encode()
    request = Request(f"{settings.SUREHOOK_API_URL}/{route}", data, headers, method=method)
    try:
        with urlopen(request, timeout=TIMEOUT_S) as response:
            return json.load(response)
    except HTTPError as error:
        if error.headers.get_content_type() != "application/problem+json":
            raise
        problem = json.load(error)
        raise ApiError(error.code, problem["code"], f"{problem['detail']} {problem['hint'] or ''}") from error


def call_as_admin(method: str, route: str, body: dict[str, Any] | None = None) -> Any:
    return call(settings.SUREHOOK_ADMIN_TOKEN, method, route, body)
