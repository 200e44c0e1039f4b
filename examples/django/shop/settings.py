"""Settings for a trial on one machine."""

import os

from psycopg.conninfo import conninfo_to_dict

SUREHOOK_API_URL = os.environ.get("SHOP_API_URL", "http://127.0.0.1:8080/api/v1")
SUREHOOK_ADMIN_TOKEN = os.environ.get("SHOP_ADMIN_TOKEN", "")
# The signing secret of the endpoint that sends notices to this application.
SUREHOOK_NOTICE_SECRET = os.environ.get("SHOP_NOTICE_SECRET", "")

TEST_RUNNER = "shop.tests.runner.Runner"

connection = conninfo_to_dict(os.environ.get("DATABASE_URL", "postgres://shop:change-me@localhost/shop"))
DATABASES = {
    "default": {"ENGINE": "django.db.backends.postgresql", "NAME": connection.pop("dbname"), "OPTIONS": connection}
}

DEBUG = True
SECRET_KEY = "only-for-a-trial"
SITE_URL = "http://127.0.0.1:8000"
EMAIL_BACKEND = "django.core.mail.backends.console.EmailBackend"

INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "django.contrib.sessions", "shop"]
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.middleware.csrf.CsrfViewMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.auth.middleware.LoginRequiredMiddleware",
]
TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}]
ROOT_URLCONF = "shop.urls"
AUTH_USER_MODEL = "shop.Customer"
LOGIN_URL = "sign-up"
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
