"""The customer's pages."""

from http import HTTPStatus
from typing import Any
from uuid import UUID

from django import forms
from django.contrib.auth import login, logout
from django.contrib.auth.decorators import login_not_required
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.views.decorators.http import require_POST

from . import api, orders, webhooks
from .models import Customer

# The request of each button: its method, the end of the endpoint's route, and its body.
BUTTONS: dict[str, tuple[str, str, dict[str, Any] | None]] = {
    "test": ("POST", "/test", None),
    "pause": ("POST", "/pause", None),
    "resume": ("POST", "/resume", None),
    "rotate": ("POST", "/rotate-secret", None),
    "replace-secret": ("POST", "/rotate-secret", None),
    "finish-rotation": ("PATCH", "", {"end_rotation": True}),
    "remove": ("DELETE", "", None),
}


class SignUpForm(forms.ModelForm):  # type: ignore[type-arg]  # Not generic at run time.
    class Meta:
        model = Customer
        fields = ["email"]


class OrderForm(forms.Form):
    number = forms.IntegerField(min_value=1, max_value=999_999)


def current_customer(request: HttpRequest) -> Customer:
    assert isinstance(request.user, Customer), "LoginRequiredMiddleware admits only customers"
    return request.user


@login_not_required
def sign_up(request: HttpRequest) -> HttpResponse:
    form = SignUpForm(request.POST or None)
    if form.is_valid():
        login(request, form.save())
        return redirect("home")
    return render(request, "sign_up.html", {"form": form})


def home(request: HttpRequest, result: dict[str, Any] | None = None, error: str | None = None) -> HttpResponse:
    customer = current_customer(request)
    context = {
        "customer": customer,
        "endpoints": webhooks.call(customer, "GET", "endpoints")["items"],
        "deliveries": webhooks.call(customer, "GET", "deliveries?limit=20")["items"],
        "result": result,
        "error": error,
    }
    return render(request, "home.html", context, status=HTTPStatus.BAD_REQUEST if error else HTTPStatus.OK)


def change(request: HttpRequest, method: str, route: str, body: dict[str, Any] | None = None) -> HttpResponse:
    """Makes a change, and shows its result. surehook words its refusals of an owner's token for the customer."""
    try:
        result = webhooks.call(current_customer(request), method, route, body)
    except api.ApiError as error:
        if error.status == HTTPStatus.UNAUTHORIZED:
            raise
        return home(request, error=str(error))
    # A new secret and the report of a test are only in this response.
    if "secret" in result or "attempts" in result:
        return home(request, result)
    return redirect("home")


@require_POST
def add_endpoint(request: HttpRequest) -> HttpResponse:
    body = {"name": request.POST.get("name", ""), "settings": {"url": request.POST.get("url", "")}}
    return change(request, "POST", "endpoints", body)


@require_POST
def set_url(request: HttpRequest, endpoint_id: UUID) -> HttpResponse:
    return change(request, "PATCH", f"endpoints/{endpoint_id}", {"url": request.POST.get("url", "")})


def is_rotating(customer: Customer, endpoint_id: UUID) -> bool:
    endpoints = webhooks.call(customer, "GET", "endpoints")["items"]
    return any(each["endpoint_id"] == str(endpoint_id) and each["rotating_secret"] for each in endpoints)


@require_POST
def press_button(request: HttpRequest, endpoint_id: UUID, action: str) -> HttpResponse:
    if action not in BUTTONS:
        raise Http404
    # A second rotation drops the secret of the first, which the customer may have installed.
    if action == "rotate" and is_rotating(current_customer(request), endpoint_id):
        return render(request, "rotate_again.html", {"id": endpoint_id})
    method, ending, body = BUTTONS[action]
    return change(request, method, f"endpoints/{endpoint_id}{ending}", body)


@require_POST
def retry(request: HttpRequest, delivery_id: UUID) -> HttpResponse:
    return change(request, "POST", f"deliveries/{delivery_id}/redeliver")


@require_POST
def place_order(request: HttpRequest) -> HttpResponse:
    form = OrderForm(request.POST)
    if not form.is_valid():
        return home(request, error="Enter an order number from 1 to 999999.")
    orders.place_order(current_customer(request), form.cleaned_data["number"])
    return redirect("home")


@require_POST
def erase(request: HttpRequest) -> HttpResponse:
    customer = current_customer(request)
    # In this order, a failure leaves the account, and the customer can try again.
    webhooks.erase(customer)
    customer.delete()
    logout(request)
    return redirect("sign-up")
