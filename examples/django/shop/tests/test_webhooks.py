"""Replaces the API, to test failures and states that are hard to cause."""

from unittest.mock import patch

from django.test import TestCase

from ..api import ApiError
from ..models import Customer

DISABLED_AT = "2027-01-03T10:00:00+00:00"


class WebhookTests(TestCase):
    def setUp(self) -> None:
        self.client.force_login(Customer.objects.create(pk=42, email="ada@example.com", token="owner-token"))
        self.endpoint = self.enterContext(patch("shop.webhooks.endpoint"))
        self.admin = self.enterContext(patch("shop.api.call_as_admin"))

    def test_a_disabled_endpoint_catches_up(self) -> None:
        self.endpoint.return_value = {"state": "paused", "disabled_at": DISABLED_AT}
        self.client.post("/enable")
        self.admin.assert_called_once_with("POST", "endpoints/customer-42/resume")

    def test_a_customer_cannot_end_the_pause_of_an_operator(self) -> None:
        self.endpoint.return_value = {"state": "paused", "disabled_at": None}
        self.client.post("/enable")
        self.admin.assert_not_called()

    def test_the_account_stays_if_its_erasure_did_not_start(self) -> None:
        self.admin.side_effect = ApiError(503, "other", "The server is busy.")
        with self.assertRaises(ApiError), self.assertLogs("django.request"):
            self.client.post("/erase")
        self.assertTrue(Customer.objects.exists())
