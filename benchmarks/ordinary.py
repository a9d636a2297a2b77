"""What applications without retry code see of switchovers, of patching with reboots, and of power cuts.

The two plain applications run twice in one cluster, with and without a pooler, so one run gives both figures. For a
version of Holdfast without that option, put its `src` on PYTHONPATH and add --no-pooling.
"""

import argparse
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from pathlib import Path
from statistics import median

from benchmarks import page
from benchmarks.plan import HOLDFAST, ROOT, CommandError, healthy, machines_for, publish, run, say
from benchmarks.price import FORM, WORDPRESS, Visitor, inside, read_admin_password
from benchmarks.visits import NOTES, Application, Visit, ask, count_lost_and_doubled, visiting
from holdfast.core.opening import open_design
from holdfast.testing.lab.steps import lab_of
from scripts.soak.updates import PUBLISH_UPDATE_SCRIPT

TITLE = "What ordinary applications see"
VIP = "10.78.12.100"
DJANGO_OPTIONS = (
    "source: plain/django, command: gunicorn -w 2 notes, before_release: python3 notes.py, "
    "packages: [gunicorn, python3-django, python3-psycopg]"
)
NODE_OPTIONS = (
    "source: plain/node, command: node notes.js, before_release: node notes.js migrate, packages: [node-pg]"
)
SPEC = f"""\
name: ordinary
hosts: {{a: 10.78.12.11, b: 10.78.12.12, c: 10.78.12.13}}
layers:
  edge: {{vip: {VIP}}}
  database: {{}}
  maria: {{kind: database, engine: galera}}
  cache: {{}}
  uploads: {{kind: files}}
  wordpress: {{kind: app, domains: [wordpress.example.org], source: site, php: ., database: maria, cache: none,
    environment: {{SITE_URL: "https://wordpress.example.org", ADMIN_EMAIL: me@example.org}},
    secrets: [ADMIN_PASSWORD, SITE_SECRET], files: [wp-content/uploads], before_release: php install.php,
    build_packages: [wordpress, wordpress-l10n, wordpress-theme-twentytwentyfive],
    build: ["cp --recursive --dereference --update=none /usr/share/wordpress/. ."]}}
  wagtail: {{kind: app, domains: [wagtail.example.org], source: plain/wagtail, database: database,
    command: gunicorn -w 2 wsgi, before_release: python -m django migrate,
    environment: {{DJANGO_SETTINGS_MODULE: settings}}, secrets: [SECRET_KEY]}}
"""
WAGTAIL = Application("wagtail", (("GET", "/"), ("GET", "/admin/login/")), per_s=4, notes_path="")
# Kept connections fail a moment after the event, and all are made again before the next one.
AFTERMATH_S, CUT_S = 3.0, 8.0
TIMED_REQUESTS = 600
# A lab machine that boots takes the processors of the other two, which then cannot serve all visitors.
PATCH_LOAD_SHARE = 0.15
MEASUREMENTS = ("switchovers", "price", "cuts", "patch")
HEAD = ("event", "application", "requests", "failed GET", "failed POST", "slowest (s)", "late POST", "lost, doubled")


@dataclass(frozen=True, slots=True)
class Store:
    """A layer with a leader: the name of its members, the leader's role, and the applications that use it."""

    layer: str
    component: str
    role: str
    applications: tuple[Application, ...]


def plain_layer(name: str) -> str:
    """Return the line of the cluster file for django, node, django-pooled or node-pooled."""
    options = DJANGO_OPTIONS if name.startswith("django") else NODE_OPTIONS
    options += ", database_pooling: true" if name.endswith("-pooled") else ""
    return f"  {name}: {{kind: app, domains: [{name}.example.org], database: database, cache: none, {options}}}\n"


def comment_on_wordpress(folder: Path) -> Application:
    """Return WordPress as its administrator uses it, because it refuses frequent comments of others."""
    administrator = Visitor(VIP, "wordpress.example.org")
    administrator.log_in(read_admin_password(folder, "wordpress"))
    return Application(
        "wordpress",
        (("GET", "/"), ("POST", "/wp-comments-post.php")),
        per_s=3,
        notes_path="/?p=1",
        form="comment_post_ID=1&comment=",
        headers={"Cookie": administrator.cookie, "Content-Type": FORM},
    )


def summarize(
    event: str, applications: Sequence[Application], visits: Sequence[Visit], late_counts: Counter[str] | None = None
) -> Iterator[tuple[object, ...]]:
    """Yield the table's row for each application."""
    for application in applications:
        name = application.name
        own_visits = [visit for visit in visits if visit.application == name]
        failed = Counter(visit.method for visit in own_visits if visit.failed)
        slowest_s = max(visit.ended_s - visit.began_s for visit in own_visits)
        damage = count_lost_and_doubled(VIP, application, visits) if application.notes_path else ()
        late = "" if late_counts is None else late_counts[name]
        counts = (len(own_visits), failed["GET"], failed["POST"])
        yield event, name, *counts, f"{slowest_s:.2f}", late, ", ".join(map(str, damage))


def switch_over(folder: Path, store: Store, times: int) -> Iterator[tuple[object, ...]]:
    """Measure planned switchovers of one layer."""
    visits: list[Visit] = []
    for _ in range(times):
        # Asking all members takes as much processor time as the visitors do, so the two take turns.
        healthy(folder)
        with visiting(VIP, store.applications) as new_visits:
            time.sleep(AFTERMATH_S)
            run([*HOLDFAST, "switchover", "--layer", store.layer, "--yes"], folder)
            time.sleep(AFTERMATH_S)
        visits += new_visits
    yield from summarize(f"{times} switchovers of {store.component}", store.applications, visits)


def leader_without_address(folder: Path, store: Store) -> str:
    """Return the leader's host, after a switchover if that host has the floating address."""
    for _ in range(2):
        status = healthy(folder, members_only=True)
        roles = {
            member["host"]: member["role"] for member in status["members"] if member["component"] == store.component
        }
        leader: str = next(host for host, role in roles.items() if role == store.role)
        if leader != status["vip_holder"]:
            return leader
        run([*HOLDFAST, "switchover", "--layer", store.layer, "--yes"], folder)
    raise CommandError(f"the leader of {store.layer} stays with the floating address")


def cut_power(folder: Path, store: Store, times: int) -> Iterator[tuple[object, ...]]:
    """Measure power cuts of one layer's leader."""
    lab = lab_of(folder / "cluster.yaml", open_design(folder / "cluster.yaml"))
    all_visits: list[Visit] = []
    late_counts: Counter[str] = Counter()
    gaps_s: list[float] = []
    for _ in range(times):
        leader = leader_without_address(folder, store)
        with visiting(VIP, store.applications) as visits:
            time.sleep(AFTERMATH_S)
            warm_s = time.monotonic()
            lab.power_off(leader)
            cut_s = time.monotonic()
            time.sleep(CUT_S)
        lab.power_on(leader)
        # The first visits only replace the connections that the preparation has broken.
        all_visits += (visit for visit in visits if visit.ended_s > warm_s)
        posts = [visit for visit in visits if visit.method == "POST" and visit.began_s > cut_s]
        if all(visit.failed for visit in posts):
            raise CommandError(f"no write was acknowledged within {CUT_S:g} s after the power cut of {leader}")
        writes_resumed_s = min(visit.ended_s for visit in posts if not visit.failed)
        late_counts.update(visit.application for visit in posts if visit.failed and visit.began_s > writes_resumed_s)
        acknowledged_s = sorted(visit.ended_s for visit in visits if visit.method == "POST" and not visit.failed)
        gaps_s.append(max(later_s - earlier_s for earlier_s, later_s in pairwise(acknowledged_s)))
        say(f"  {leader}: no write was acknowledged for {gaps_s[-1]:.2f} s")
    healthy(folder)
    say(f"the median write gap is {median(gaps_s):.2f} s")
    yield from summarize(f"{times} power cuts of {store.component}", store.applications, all_visits, late_counts)


def patch(folder: Path, applications: Sequence[Application]) -> Iterator[tuple[object, ...]]:
    """Measure a patch run that reboots every host."""
    new_kernel = "mkdir -p boot; date > boot/vmlinuz-lab"
    for host in "abc":
        inside(folder, host, f"sh -es libssl3t64 +lab1 '{new_kernel}'", f"{{\n{PUBLISH_UPDATE_SCRIPT}\n}}".encode())
    healthy(folder)
    with visiting(VIP, [replace(each, per_s=each.per_s * PATCH_LOAD_SHARE) for each in applications]) as visits:
        time.sleep(AFTERMATH_S)
        warm_s = time.monotonic()
        run([*HOLDFAST, "host", "patch", "libssl3t64", "--lists", str(folder), "--yes"], folder)
    yield from summarize("a patch run with reboots", applications, [each for each in visits if each.began_s > warm_s])


def compare_times(name: str) -> str:
    """Return a sentence with the median time of an application's requests, with and without its pooler."""
    times_ms: dict[str, list[float]] = {name: [], f"{name}-pooled": []}
    for method, path in NOTES * (TIMED_REQUESTS // len(NOTES)):
        for layer, own_times_ms in times_ms.items():
            began_s = time.monotonic()
            ask(VIP, layer, path, method, "timed" if method == "POST" else "")
            own_times_ms.append(1000 * (time.monotonic() - began_s))
    direct_ms, pooled_ms = map(median, times_ms.values())
    return (
        f"A request to {name} takes {direct_ms:.3g} ms, and {pooled_ms / direct_ms:.2f} times that with the pooler."
    )


def section(chosen: Sequence[str], times: int, *, has_pooling: bool) -> str:
    """Make a lab, and return the section of the page."""
    names = ("django", "node", *(("django-pooled", "node-pooled") if has_pooling else ()))
    postgres = Store("database", "postgres", "leader", (*map(Application, names), WAGTAIL))
    cache = Store("cache.wagtail", "cache.wagtail", "primary", (WAGTAIL,))
    say("a lab of three machines, and the applications on it (some minutes)")
    rows: list[tuple[object, ...]] = []
    sentences: list[str] = []

    def add_rows(new_rows: Iterator[tuple[object, ...]]) -> None:
        for row in new_rows:
            say(" | ".join(map(str, row)))
            rows.append(row)

    with machines_for(SPEC + "".join(map(plain_layer, names)), WORDPRESS, ROOT / "tests/data/plain") as folder:
        run([*HOLDFAST, "apply", "--yes"], folder)
        healthy(folder)
        maria = Store("maria", "maria", "writer", (comment_on_wordpress(folder),))
        if "price" in chosen and has_pooling:
            sentences += (compare_times("django"), compare_times("node"))
            say("\n".join(sentences))
        # Programs that exit and start again would take the processor time of those that only wait.
        pooled = tuple(each for each in postgres.applications if each.name.endswith("-pooled"))
        direct = tuple(each for each in postgres.applications if each not in pooled)
        groups = [replace(postgres, applications=group) for group in (direct, pooled) if group]
        for store in (*groups, maria, cache) if "switchovers" in chosen else ():
            add_rows(switch_over(folder, store, times))
        for store in (postgres, maria) if "cuts" in chosen else ():
            add_rows(cut_power(folder, store, times))
        if "patch" in chosen:
            add_rows(patch(folder, (*postgres.applications, *maria.applications)))
    method = (
        "`python -m benchmarks.ordinary`: three lab machines. Neither visitors nor applications retry.\n"
        "Django keeps its connections, Node has a `pg` pool, Wagtail has its sessions in the cache, and\n"
        f"WordPress saves comments. The patch run has {PATCH_LOAD_SHARE:.0%} of the visitors.\n"
        "A power cut hits a leader without the floating address. *Late*: it failed although it began after\n"
        "the new leader had acknowledged a write."
    )
    return "\n\n".join(filter(None, (method, page.table(HEAD, rows), "\n".join(sentences))))


def main() -> None:
    """Measure, and print the table."""
    parser = argparse.ArgumentParser(description=TITLE)
    parser.add_argument("--page", action="store_true", help="replace this section of docs/measured.md")
    parser.add_argument("--only", action="append", choices=MEASUREMENTS, help="a part to measure; may be repeated")
    parser.add_argument("--times", type=int, default=10, help="the number of switchovers, and of power cuts")
    parser.add_argument("--no-pooling", action="store_true", help="leave out the applications with a pooler")
    args = parser.parse_args()
    chosen = args.only or MEASUREMENTS
    publish(TITLE, lambda: section(chosen, args.times, has_pooling=not args.no_pooling), to_page=args.page)


if __name__ == "__main__":
    main()
