"""The routes."""

from django.urls import path

from . import notices, views

urlpatterns = [
    path("", views.home, name="home"),
    path("sign-up", views.sign_up, name="sign-up"),
    path("url", views.set_url),
    path("enable", views.enable),
    path("orders", views.place_order),
    path("erase", views.erase),
    path("notices", notices.receive),
]
