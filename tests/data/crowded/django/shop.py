"""A shop in Django with sessions in PostgreSQL, and no retry. Run as a program, it makes its tables.

Pages and orders wait 0.3 s on average, as if for another service, so the workers limit the site.
"""

import os
import time
from urllib.parse import parse_qsl, urlsplit

from django.conf import settings
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import HttpResponse
from django.urls import path

url = urlsplit(os.environ["DATABASE_URL"])
database = {
    "ENGINE": "django.db.backends.postgresql",
    "NAME": url.path[1:],
    "USER": url.username,
    "PASSWORD": url.password,
    "HOST": url.hostname,
    "PORT": url.port,
    "OPTIONS": dict(parse_qsl(url.query)),
    "CONN_MAX_AGE": 600,
}
settings.configure(
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    SECRET_KEY=os.environ["SECRET_KEY"],
    DATABASES={"default": database},
    INSTALLED_APPS=["django.contrib.sessions"],
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware", "django.middleware.common.CommonMiddleware"],
)


def ask(statement, *values):
    with connection.cursor() as cursor:
        cursor.execute(statement, values)
        return HttpResponse("\n".join(str(row[0]) for row in cursor.fetchall()))


def product(request, number):
    time.sleep(0.2 + 0.05 * (number % 5))
    return ask("SELECT %s || repeat(' and a product', 300)", request.session.get("name", "a guest"))


def log_in(request):
    request.session["name"] = "a buyer"
    return HttpResponse()


def order(request):
    if "name" not in request.session:
        return HttpResponse(status=403)
    time.sleep(0.3)
    return ask("INSERT INTO orders (text) VALUES (%s) RETURNING id", request.body.decode())


urlpatterns = [
    path("product/<int:number>", product),
    path("login", log_in),
    path("order", order),
    path("orders", lambda request: ask("SELECT text FROM orders")),
    path("report", lambda request: ask("SELECT pg_sleep(8)")),
    path("upload", lambda request: HttpResponse(str(len(request.body)))),
    path("assets/<int:number>.css", lambda request, number: HttpResponse("p {}", content_type="text/css")),
    path("healthz", lambda request: HttpResponse()),
]
application = get_wsgi_application()
if __name__ == "__main__":
    call_command("migrate")
    connection.cursor().execute("CREATE TABLE IF NOT EXISTS orders (id bigserial PRIMARY KEY, text text)")
