"""Manages a customer's endpoint, which has the name of its owner. Each function may be repeated after a failure."""

from typing import Any

from django.conf import settings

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
        customer.token = api.call_as_admin("POST", "tokens", {"owner": customer.owner})["token"]
        customer.save(update_fields=["token"])
    if endpoint(customer):
        api.call_as_admin("PATCH", f"endpoints/{customer.owner}", {"url": url})
        return None
    options = {
        "owner": customer.owner,
        "url": url,
        "allow_private": settings.SUREHOOK_ALLOW_PRIVATE,
    }
    return str(api.call_as_admin("POST", "endpoints", {"name": customer.owner, "settings": options})["secret"])


def enable(customer: Customer) -> None:
    """Enables a disabled endpoint, and sends the events that it has missed. An operator's pause stays."""
    current = endpoint(customer)
    if current and current["disabled_at"]:
        api.call_as_admin("POST", f"endpoints/{customer.owner}/resume")


def erase(customer: Customer) -> None:
    """Revokes the customer's token, and starts the job that erases the endpoint, its log and all payloads."""
    api.call_as_admin("DELETE", f"owners/{customer.owner}")
