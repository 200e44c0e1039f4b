"""Manages a customer's endpoint, which has the name of its owner. Each function may be repeated after a failure."""

from http import HTTPStatus
from typing import Any

from django.conf import settings
from django.utils.dateparse import parse_datetime

from . import api
from .models import Customer


def endpoint(customer: Customer) -> dict[str, Any] | None:
    if not customer.token:
        return None
    endpoints = api.call(customer.token, "GET", "endpoints")["items"]
    return endpoints[0] if endpoints else None


def deliveries(customer: Customer) -> list[dict[str, Any]]:
    if not customer.token:
        return []
    return list(api.call(customer.token, "GET", "deliveries?limit=20")["items"])


def set_url(customer: Customer, url: str) -> str | None:
    """Creates or changes the endpoint. Returns the signing secret of a new one, which cannot be read later."""
    if not customer.token:
        created = api.call_as_admin("POST", "tokens", {"owner": customer.owner})
        customer.token, customer.token_id = created["token"], created["token_id"]
        customer.save(update_fields=["token", "token_id"])
    if endpoint(customer):
        api.call_as_admin("PATCH", f"endpoints/{customer.owner}", {"url": url})
        return None
    options = {
        "owner": customer.owner,
        "repository": f"{customer.owner}/*",
        "url": url,
        "allow_private": settings.SUREHOOK_ALLOW_PRIVATE,
    }
    return str(api.call_as_admin("POST", "endpoints", {"name": customer.owner, "settings": options})["secret"])


def enable(customer: Customer) -> None:
    """Enables a disabled endpoint, and sends the events that it has missed. An operator's pause stays."""
    current = endpoint(customer)
    if current and current["disabled_at"]:
        # Resuming clears disabled_at, and the backfill still needs it if its first request fails.
        customer.backfill_since = customer.backfill_since or parse_datetime(current["disabled_at"])
        customer.save(update_fields=["backfill_since"])
        api.call_as_admin("POST", f"endpoints/{customer.owner}/resume", {})
    if customer.backfill_since:
        since = customer.backfill_since.isoformat()
        api.call_as_admin("POST", f"endpoints/{customer.owner}/backfill", {"since": since})
        api.call_as_admin("POST", "dead-letters/replay", {"filter": {"endpoint": customer.owner}})
        customer.backfill_since = None
        customer.save(update_fields=["backfill_since"])


def erase(customer: Customer) -> None:
    """Revokes the customer's token, and starts the job that erases the endpoint's data."""
    if not customer.token:
        return
    try:
        api.call_as_admin("DELETE", f"endpoints/{customer.owner}?purge=true")
    except api.ApiError as error:
        # The token exists without an endpoint if the customer's URL was rejected.
        if (error.status, error.code) != (HTTPStatus.NOT_FOUND, "unknown_name"):
            raise
    api.call_as_admin("DELETE", f"tokens/{customer.token_id}")
