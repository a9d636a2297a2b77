"""Use the URL in the environment with Python's clients. Prints each name, a tab and its error."""

import asyncio
import os
import signal
import sys

URL = os.environ[sys.argv[1]]


def use_redis_py():
    import redis

    client = redis.from_url(URL)
    with client.lock("lock", timeout=5):
        assert client.pipeline().set("key", "1").get("key").execute()[1] == b"1"


def use_celery():
    from celery import Celery
    from celery.contrib.testing.worker import start_worker

    app = Celery(broker=URL, backend=URL)

    @app.task
    def double(number):
        return 2 * number

    with start_worker(app, perform_ping_check=False, shutdown_timeout=60):
        assert double.delay(21).get(timeout=60) == 42


def use_rq():
    import redis
    import rq

    queue = rq.Queue(connection=redis.from_url(URL))
    job = queue.enqueue("math.sqrt", 4)
    rq.SimpleWorker([queue], connection=queue.connection).work(burst=True, logging_level="ERROR")
    assert (job.return_value(), rq.Worker.all(queue.connection)) == (2, [])


def use_django_cache(settings):
    from django.core.cache import CacheHandler

    cache = CacheHandler({"default": settings})["default"]
    cache.set("key", 1)
    assert cache.incr("key") == 2
    cache.clear()


def use_django_database(settings):
    from django.db.utils import ConnectionHandler

    with ConnectionHandler({"default": settings})["default"].cursor() as cursor:
        cursor.execute("SELECT 1")


def use_sqlalchemy(scheme=""):
    import sqlalchemy

    url = f"{scheme}:{URL.partition(':')[2]}" if scheme else URL
    sqlalchemy.create_engine(url).connect().exec_driver_sql("SELECT 1")


async def use_asyncpg():
    await (await __import__("asyncpg").connect(URL)).fetchval("SELECT 1")


def environ():
    return __import__("environ").Env


SQL = {
    "dj-database-url": lambda: use_django_database(__import__("dj_database_url").parse(URL)),
    "django-environ": lambda: use_django_database(environ().db_url_config(URL)),
    "SQLAlchemy": use_sqlalchemy,
}
CLIENTS = {
    "redis": {
        "redis-py": use_redis_py,
        "Celery": use_celery,
        "RQ": use_rq,
        "Django": lambda: use_django_cache(
            {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": URL}
        ),
        "django-redis": lambda: use_django_cache({"BACKEND": "django_redis.cache.RedisCache", "LOCATION": URL}),
        "django-environ": lambda: use_django_cache(environ().cache_url_config(URL)),
    },
    "postg": {
        **SQL,
        "psycopg": lambda: __import__("psycopg").connect(URL).execute("SELECT 1"),
        "psycopg2": lambda: __import__("psycopg2").connect(URL).cursor().execute("SELECT 1"),
        "asyncpg": lambda: asyncio.run(use_asyncpg()),
    },
    # PyMySQL reads no URL itself. This scheme is what `database_scheme` gives.
    "mysql": {**SQL, "PyMySQL": lambda: use_sqlalchemy("mysql+pymysql")},
}

if __name__ == "__main__":
    __import__("django.conf").conf.settings.configure()
    signal.signal(signal.SIGALRM, signal.default_int_handler)
    for name, use in CLIENTS[URL[:5]].items():
        signal.alarm(120)
        try:
            use()
            print(f"{name}\t", flush=True)
        except BaseException as error:
            print(f"{name}\t{error!r}", flush=True)
    os._exit(0)
