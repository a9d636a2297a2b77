"""Good and bad releases of django-wiki and Datasette, and the visitors of both. All pass their health check."""

import random
import shutil
import ssl
import threading
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from secrets import token_hex

from tests.support.project import ROOT

LAYERS = """\
  wiki:
    kind: app
    source: wiki
    domains: [wiki.test]
    command: gunicorn wsgi --threads 4
    before_release: python prepare.py
    environment: {DJANGO_SETTINGS_MODULE: settings}
  tables:
    kind: app
    source: tables
    domains: [tables.test]
    command: "sh -c 'exec python -m uvicorn asgi:application --host $HOST --port $PORT --no-access-log'"
    database: none
"""
FORM, SAVE = "/_create/", "/save/"
# Visitors also ask for pages that have long been broken, and for those that a release removes.
PATHS = {
    "wiki": ("/", "/bread/", "/cake/", "/cake/_history/", "/about/", "/old/", "/feed/", "/weather/", FORM, FORM),
    "tables": (
        "/",
        "/bakery/loaves",
        "/bakery/loaves/1",
        "/bakery/loaves.json",
        "/about",
        "/old/",
        "/feed/",
        "/weather/",
    ),
}
# A file, the text to replace in it ("" appends), and the new text (None deletes the file).
Edit = tuple[str, str, str | None]


@dataclass(frozen=True)
class Case:
    app: str
    name: str
    edits: tuple[Edit, ...]
    has_scanner: bool = False

    def write(self, folder: Path) -> None:
        """Replace the application's source in a folder with this release."""
        source = folder / self.app
        shutil.rmtree(source, ignore_errors=True)
        shutil.copytree(ROOT / "tests/data/judged" / self.app, source, ignore=shutil.ignore_patterns("__pycache__"))
        (source / "release.txt").write_text(self.name)
        for name, before, after in self.edits:
            file = source / name
            text = file.read_text() if file.exists() else ""
            assert before in text, f"{name} lacks {before!r}"
            if after is None:
                file.unlink()
            else:
                file.write_text(text.replace(before, after, 1) if before else text + after)


def wiki(name: str, *edits: Edit, has_scanner: bool = False) -> Case:
    return Case("wiki", name, edits, has_scanner)


def tables(name: str, *edits: Edit, has_scanner: bool = False) -> Case:
    return Case("tables", name, edits, has_scanner)


def wiki_hook(line: str) -> Edit:
    return "extras/hooks.py", "        return get_response(", f"        {line}\n        return get_response("


def tables_hook(line: str) -> Edit:
    return "plugins/hooks.py", "await asyncio.sleep(0)", line


def migration(name: str, sql: str) -> Edit:
    text = f"""from django.db import migrations
class Migration(migrations.Migration):
    dependencies = [("wiki", "__latest__")]
    operations = [migrations.RunSQL({sql!r})]
"""
    return f"extras/migrations/{name}.py", "", text


def field(name: str) -> Edit:
    imports = "from django.db import models\nfrom wiki.models import ArticleRevision\n"
    return "extras/models.py", "", f"{imports}ArticleRevision.add_to_class({name!r}, models.TextField(default=''))\n"


BASE, INDEX, ABOUT = "templates/wiki/base.html", "templates/index.html", "templates/pages/about.html"
BAD = (
    wiki("missing template", ("templates/about.html", "", None)),
    wiki("forgotten migration", field("summary")),
    wiki("missing static files", ("settings.py", '"whitenoise.middleware.WhiteNoiseMiddleware",', "")),
    wiki("redirect loop", ("settings.py", "", "SECURE_SSL_REDIRECT, SECURE_PROXY_SSL_HEADER = True, None\n")),
    wiki("slow page", wiki_hook("time.sleep(0.6 * request.path.endswith('_history/'))")),
    wiki("broken form", wiki_hook("request.method == 'POST' and request.POST['category']")),
    wiki("refused form", ("settings.py", "", "DATA_UPLOAD_MAX_NUMBER_FIELDS = 2\n")),
    tables("broken template", ("templates/row.html", "", '{% extends "default:row.html" %}{% endblock %}')),
    tables("missing style", ("asgi.py", "/assets/site.css", "/assets/site.4f2a.css")),
    tables("slow table", tables_hook("await asyncio.sleep(0.3 * (path == '/bakery/loaves'))")),
    tables("vanished table", ("asgi.py", "'spelt');", "'spelt'); ALTER TABLE loaves RENAME TO bread;")),
    tables("broken API", tables_hook("path.endswith('.json') and int(path)")),
)
# Each release is compared with the one before, so no later one of the wiki may break this page again.
MENDS = (
    ("extras/hooks.py", 'request.path == "/feed/" or ', ""),
    wiki_hook("if request.path == '/feed/': return HttpResponse()"),
)
GOOD = (
    wiki("changed line", ("templates/about.html", "About us", "About the bakery")),
    wiki("removed page", ("urls.py", '"about/"', '"contact/"'), (BASE, '<a href="/about/">About</a>', "")),
    wiki("cold cache", wiki_hook("fill_cache(request.path)")),
    wiki("scanner", has_scanner=True),
    wiki("moved page", ("urls.py", '"about/"', '"us/"'), ("extras/hooks.py", '("/about/")', '("/us/")'),
         ("extras/hooks.py", '== "/old/"', 'in ("/old/", "/about/")')),
    wiki("renamed style", (BASE, "site.css", "site.4f2a.css"), ("static/site.css", "", None),
         ("static/site.4f2a.css", "", "h1 {}")),
    wiki("a little slower", wiki_hook("time.sleep(0.03)")),
    wiki("page for members", wiki_hook("if request.path.endswith('_history/'): return HttpResponse(status=403)")),
    wiki("new column", migration("0001_tag", "ALTER TABLE wiki_articlerevision ADD tag text")),
    wiki("mended page", *MENDS),
    tables("changed line", (ABOUT, "About us", "About the bakery")),
    tables("removed page that is still linked", (ABOUT, "", None)),
    tables("cold cache", tables_hook("await asyncio.sleep(1.5 * (path not in WARM_PATHS)); WARM_PATHS.add(path)")),
    tables("scanner", has_scanner=True),
    tables("new page", ("templates/pages/jobs.html", "", "Jobs"), (INDEX, "</h1>", '</h1><a href="/jobs">Jobs</a>')),
    tables("renamed style", ("asgi.py", "site.css", "site.4f2a.css"), ("static/site.css", "", None),
           ("static/site.4f2a.css", "", "h1 {}")),
    tables("a little slower", tables_hook("await asyncio.sleep(0.03)"), has_scanner=True),
    tables("removed row", ("asgi.py", "(1, 'rye'), ", "")),
    tables("first request fails", tables_hook("if not WARM_PATHS: WARM_PATHS.add(path); raise OSError")),
    tables("removed API", tables_hook("if path.endswith('.json'): return Response.text('', status=410)")),
)  # fmt: skip
# What Django makes of `TextField(default="")`: the old code cannot save any more.
BREAKS_OLD_CODE = wiki(
    "required column",
    *MENDS,
    field("note"),
    migration(
        "0002_note",
        "ALTER TABLE wiki_articlerevision ADD note text NOT NULL DEFAULT ''; SELECT pg_sleep(1); "
        "ALTER TABLE wiki_articlerevision ALTER note DROP DEFAULT",
    ),
)


def visit(address: str, app: str, path: str, agent: str = "browser") -> int:
    """Request a page or send the form, once; return the status, or 0 without an answer."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    headers, body = {"Host": f"{app}.test", "User-Agent": agent}, None
    if path in (FORM, SAVE):
        token = "t" * 32
        body = f"csrfmiddlewaretoken={token}&title=Note&slug=note-{token_hex(6)}&content=Text&summary="
        headers |= {"Cookie": f"csrftoken={token}", "Origin": f"https://{app}.test"}
        headers |= {"Content-Type": "application/x-www-form-urlencoded"}
    with suppress(OSError, HTTPException), closing(HTTPSConnection(address, timeout=30, context=context)) as link:
        link.request("POST" if body else "GET", path, body, headers)
        response = link.getresponse()
        response.read()
        return response.status
    return 0


@contextmanager
def visitors(
    address: str, case: Case, per_s: float = 6, paths: Sequence[str] = ()
) -> Iterator[list[tuple[str, int]]]:
    """Visit a site while the block runs, and yield the list of paths and statuses. All come from one address."""
    answers: list[tuple[str, int]] = []
    stopped = threading.Event()

    def browse(seed: int) -> None:
        luck = random.Random(f"{case.name} {seed}")
        while not stopped.wait(luck.expovariate(per_s / 4)):
            path = luck.choice(paths or PATHS[case.app])
            answers.append((path, visit(address, case.app, path)))

    def scan() -> None:
        luck = random.Random(case.name)
        while not stopped.wait(2 / per_s):
            page = luck.choice(PATHS[case.app][:3])
            visit(
                address, case.app, luck.choice((f"/{token_hex(3)}.php", f"{page}?id=%27", f"{page}?q=%27")), "scanner"
            )

    threads = [threading.Thread(target=browse, args=(seed,)) for seed in range(4)]
    threads += [threading.Thread(target=scan)] if case.has_scanner else []
    for thread in threads:
        thread.start()
    try:
        yield answers
    finally:
        stopped.set()
        for thread in threads:
            thread.join()
