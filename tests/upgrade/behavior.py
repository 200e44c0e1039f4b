"""Describes the webhooks and alerts that `probe` causes, and compares them with those of the format's release."""

import base64
import hmac
import json
import re
import time
import uuid
from operator import itemgetter
from typing import Any

from comparison import differences
from corrections import alert_fields
from probe import Probe
from scenario_1 import NEXT_SECRET, OWNED_SECRET, SECRET

ARCHIVE = "behavior.tar.gz"
ALERT_EVENT = "surehook.alert"
FOLLOW_UP_EVENTS = ("surehook.alert.follow_up", "surehook.alert.update")
# surehook writes these bodies, so they can gain fields. Any other must keep its bytes.
EXTENSIBLE_EVENTS = ("RepositoryPushed", ALERT_EVENT)
# An alert's text for people, and its host name.
UNSTABLE_PATHS = re.compile(r"alert .*\.(details|what_to_do|what to do|summary|body\.title|explanation|source)")
# GitHub's node ids have one without hyphens.
UUID = re.compile(r"(?<![0-9a-f])[0-9a-f]{8}(?:-?[0-9a-f]{4}){3}-?[0-9a-f]{12}(?![0-9a-f])")
# Every stored time is years older than a run.
RECENT_S = 24 * 3600


def observe(fixture, old_root):
    """Runs the probe on the stored data. Returns the requests by their cause and endpoint, and the open alerts."""
    site = fixture.site
    fixture.load(ARCHIVE, old_root)
    site.migrate()
    fixture.start_receiver()
    probe = Probe(site, fixture.number)
    probe.run()
    normalize = Normalizer(site, probe.address)

    # A follow-up comes a minute after its page, so it can arrive at any moment from now on, or not during the run.
    requests = site.receiver.requests[:]
    rows = site.sql("SELECT delivery_id, event_type, coalesce(aggregate_name, aggregate_id) FROM outbox_status")
    events = {delivery: event for delivery, *event in (row.split("|") for row in rows.splitlines())}
    alerts = [alert for alert in site.cli("alert list") if not alert["resolved_at"]]
    found = {}
    for alert in alerts:
        found.setdefault(f"open {title(alert)}", []).append({"severity": alert["severity"]})
    for request in requests:
        event_type, subject = events[request["headers"]["x-webhook-id"]]
        if event_type in FOLLOW_UP_EVENTS:
            continue
        if event_type == ALERT_EVENT:
            # Whether a server reports its own outage before it has caught up depends on its speed.
            causes = [title(alert) for alert in alerts if alert["alert_id"] in request["body"]]
        else:
            causes = [f"{event_type} of {subject}"]
        for cause in causes:
            found.setdefault(f"{cause} at {request['endpoint']}", []).append(normalize.request(request, event_type))
    return dict(sorted(found.items()))


def title(alert):
    return f"alert {alert['kind']} of {alert['name'] or 'the installation'}"


def without_alerts(results: dict[str, Any]) -> dict[str, Any]:
    """Only the newest format has recorded alerts. They follow from a release's rules, and not from its stored data."""
    return {cause: each for cause, each in results.items() if not cause.startswith(("alert ", "open alert "))}


def changes(expected, current):
    """Describes each difference. A further webhook or alert is one too."""
    found = []
    for cause in sorted(expected.keys() | current.keys()):
        found += differences(expected.get(cause, []), current.get(cause, []), cause, UNSTABLE_PATHS.fullmatch)
    return found


class Normalizer:
    """Replaces the values that differ between two runs. Stored ids and times, and commit ids, stay."""

    def __init__(self, site, address):
        self.stored_ids = set(map(uuid.UUID, UUID.findall((site.root / "surehook.sql").read_text())))
        receiver = site.receiver.url.removeprefix("http://")
        self.places = {address: "<server>", receiver: "<receiver>", str(site.root): "<root>"}
        self.since_s = time.time() - RECENT_S
        self.since_day = time.strftime("%Y-%m-%d", time.gmtime(self.since_s))

    def request(self, request, event_type):
        headers = dict(request["headers"])
        del headers["content-length"]
        for signature, description in signatures(request).items():
            headers = {name: value.replace(signature, description) for name, value in headers.items()}
        body = self.text(request["body"])
        if event_type in EXTENSIBLE_EVENTS:
            body = json.loads(body)
        if event_type == ALERT_EVENT:
            # These are in the order of failures that happen at once.
            for field in ("members", "subjects", "repositories"):
                alert_fields(body).get(field, []).sort()
            alert_fields(body).get("builds", []).sort(key=itemgetter("endpoint", "repository", "ref", "commit"))
        return {
            "path": self.text(request["path"]),
            "client": request.get("client"),
            "headers": {name: self.text(value) for name, value in headers.items()},
            "body": body,
        }

    def text(self, text):
        for place, name in self.places.items():
            text = text.replace(place, name)
        text = UUID.sub(lambda found: found[0] if uuid.UUID(found[0]) in self.stored_ids else "<new id>", text)
        text = re.sub(r"(surehook[/-])\d+\.\d+\.\d+", r"\1<version>", text)
        text = re.sub(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d(:\d\d(\.\d+)?)?", self.date, text)
        text = re.sub(r"\b\d{16}\b", self.unix_microseconds, text)
        return re.sub(r"\b\d{10}\b", self.unix_time, text)

    def date(self, found):
        return "<now>" if found[0] >= self.since_day else found[0]

    def unix_time(self, found):
        """The result must be a number, because it can be outside a JSON string."""
        return "-1" if self.is_recent(int(found[0])) else found[0]

    def unix_microseconds(self, found: re.Match[str]) -> str:
        """X-Event-Order follows the time of its event."""
        return "-1" if self.is_recent(int(found[0]) / 1e6) else found[0]

    def is_recent(self, unix_time_s: float) -> bool:
        return self.since_s <= unix_time_s <= time.time() + RECENT_S


def signatures(request):
    """Describes each signature that would be valid for the request. A wrong one then shows as a difference."""
    headers, body = request["headers"], request["body"].encode()
    stamped = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + body
    found = {}
    for secret in (SECRET, NEXT_SECRET, OWNED_SECRET):
        for digest in ("sha256", "sha1"):
            found[hmac.digest(secret.encode(), body, digest).hex()] = f"<{digest} of the body with {secret}>"
        key = base64.b64decode(secret.removeprefix("whsec_")) if secret == OWNED_SECRET else secret.encode()
        signature = base64.b64encode(hmac.digest(key, stamped, "sha256")).decode()
        found[signature] = f"<sha256 of the id, time and body with {secret}>"
    return found
