"""Notes in Django, as most people write it: kept connections, and no retry. Run as a program, it makes its table."""

import os
from urllib.parse import parse_qsl, urlsplit

from django.conf import settings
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
settings.configure(ALLOWED_HOSTS=["*"], ROOT_URLCONF=__name__, DATABASES={"default": database})


def ask(statement, *values):
    with connection.cursor() as cursor:
        cursor.execute(statement, values)
        return HttpResponse("\n".join(str(row[0]) for row in cursor.fetchall()))


def newest_or_add(request):
    if request.method == "POST":
        return ask("INSERT INTO notes (text) VALUES (%s) RETURNING id", request.body.decode())
    return ask("SELECT text FROM notes ORDER BY id DESC LIMIT 1")


urlpatterns = [
    path("", newest_or_add),
    path("all", lambda request: ask("SELECT text FROM notes")),
    path("slow/<int:seconds>", lambda request, seconds: ask("SELECT pg_sleep(%s)", seconds)),
    path("lock", lambda request: ask("SELECT pg_try_advisory_lock(1)")),
    path("healthz", lambda request: HttpResponse()),
]
application = get_wsgi_application()
if __name__ == "__main__":
    connection.cursor().execute("CREATE TABLE IF NOT EXISTS notes (id bigserial PRIMARY KEY, text text)")
