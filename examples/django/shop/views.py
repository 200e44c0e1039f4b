"""The customer's pages."""

from http import HTTPStatus

from django import forms
from django.contrib.auth import login, logout
from django.contrib.auth.decorators import login_not_required
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.views.decorators.http import require_POST

from . import api, orders, webhooks
from .models import Customer

# The API's own texts are written for operators.
URL_ERRORS = {
    "private_address": "The URL must have a public address.",
    "invalid_setting": "Enter a complete http or https URL.",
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


def home(request: HttpRequest, secret: str | None = None, error: str | None = None) -> HttpResponse:
    customer = current_customer(request)
    context = {
        "customer": customer,
        "endpoint": webhooks.endpoint(customer),
        "deliveries": webhooks.deliveries(customer),
        "secret": secret,
        "error": error,
    }
    return render(request, "home.html", context, status=HTTPStatus.BAD_REQUEST if error else HTTPStatus.OK)


@require_POST
def set_url(request: HttpRequest) -> HttpResponse:
    try:
        secret = webhooks.set_url(current_customer(request), request.POST.get("url", ""))
    except api.ApiError as error:
        if error.code not in URL_ERRORS:
            raise
        return home(request, error=URL_ERRORS[error.code])
    return home(request, secret=secret)


@require_POST
def enable(request: HttpRequest) -> HttpResponse:
    webhooks.enable(current_customer(request))
    return redirect("home")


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
