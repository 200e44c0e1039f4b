"""Calls surehook for a customer. The admin token only issues the customer's token, and erases the customer."""

from typing import Any

from . import api
from .models import Customer

# The events that customers can select.
EVENT_TYPES = ["order.*"]


def call(customer: Customer, method: str, route: str, body: dict[str, Any] | None = None) -> Any:
    """Uses the customer's own token, so surehook checks whose endpoint or delivery the route names."""
    if not customer.token:
        request = {"owner": customer.owner, "manage": True, "event_types": EVENT_TYPES}
        customer.token = api.call_as_admin("POST", "tokens", request)["token"]
        customer.save(update_fields=["token"])
    return api.call(customer.token, method, route, body)


def erase(customer: Customer) -> None:
    """Revokes the customer's token, and starts the job that erases the endpoints, their log and all payloads."""
    api.call_as_admin("DELETE", f"owners/{customer.owner}")
