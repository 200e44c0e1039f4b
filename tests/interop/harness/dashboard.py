"""An administrator who reads the dashboard's pages, and submits their forms, without scripts."""

import html
import re
import urllib.request
from urllib.parse import urlencode

from .processes import TIMEOUT_S
from .surehook import Surehook


class Dashboard:
    def __init__(self, surehook: Surehook) -> None:
        self.url = f"http://127.0.0.1:{surehook.port}/-/"
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor())
        self.open("sign-in", {"token": surehook("token", "create", "--admin")["token"]})

    def open(self, path: str, form: dict[str, str] | None = None) -> str:
        """Returns the HTML of the page, or of the one that follows the form."""
        body = None if form is None else urlencode(form).encode()
        with self.opener.open(self.url + path, body, timeout=TIMEOUT_S) as response:
            return str(response.read().decode())

    def row(self, path: str, *parts: str) -> str:
        """The first row of the page's tables that has all these parts, or an empty string."""
        rows = re.findall(r"<tr.*?</tr>", self.open(path), re.DOTALL)
        return next((row for row in rows if all(part in row for part in parts)), "")

    def press(self, within: str, label: str) -> str:
        """Submits the form of a button in this HTML, and returns the next page."""
        [form] = [form for form in re.findall(r"<form.*?</form>", within, re.DOTALL) if f">{label}</button>" in form]
        [action] = re.findall(r'action="([^"]*)"', form)
        fields = re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', form)
        return self.open(html.unescape(action), {name: html.unescape(value) for name, value in fields})
