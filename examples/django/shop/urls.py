"""The routes."""

from django.urls import path

from . import notices, views

urlpatterns = [
    path("", views.home, name="home"),
    path("sign-up", views.sign_up, name="sign-up"),
    path("endpoints", views.add_endpoint),
    path("endpoints/<uuid:endpoint_id>/url", views.set_url),
    path("endpoints/<uuid:endpoint_id>/<slug:action>", views.press_button),
    path("deliveries/<uuid:delivery_id>/retry", views.retry),
    path("orders", views.place_order),
    path("erase", views.erase),
    path("notices", notices.receive),
]
