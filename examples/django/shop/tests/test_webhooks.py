"""Replaces the API, to test failures and states that are hard to cause."""

from unittest.mock import patch

from django.test import TestCase

from ..api import ApiError
from ..models import Customer
from ..views import BUTTONS

ID = "0d9bd7e6-2a53-4a4c-9d5e-6f0f9a3b8c11"


class WebhookTests(TestCase):
    def setUp(self) -> None:
        self.client.force_login(Customer.objects.create(pk=42, email="ada@example.com", token="owner-token"))
        self.call = self.enterContext(patch("shop.api.call", return_value={"items": []}))
        self.admin = self.enterContext(patch("shop.api.call_as_admin"))

    def test_the_pages_use_only_the_token_of_the_customer(self) -> None:
        buttons = [f"/endpoints/{ID}/{action}" for action in ["url", *BUTTONS]]
        for path in ["/endpoints", f"/deliveries/{ID}/retry", *buttons]:
            self.assertEqual(self.client.post(path, follow=True).status_code, 200)
        self.assertEqual({call.args[0] for call in self.call.call_args_list}, {"owner-token"})
        self.admin.assert_not_called()

    def test_a_refusal_is_shown_to_the_customer(self) -> None:
        self.call.side_effect = [ApiError(429, "other", "Try again in a minute."), {"items": []}, {"items": []}]
        self.assertContains(self.client.post(f"/deliveries/{ID}/retry"), "Try again in a minute.", status_code=400)

    def test_the_account_stays_if_its_erasure_did_not_start(self) -> None:
        self.admin.side_effect = ApiError(503, "other", "The server is busy.")
        with self.assertRaises(ApiError), self.assertLogs("django.request"):
            self.client.post("/erase")
        self.assertTrue(Customer.objects.exists())
