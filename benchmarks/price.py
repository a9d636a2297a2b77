"""What a request costs on a cluster, and on one plain server with local sockets: time, and processor time by unit.

Both are in one lab and take turns, so whatever else the computer does hits both alike. One visitor sends one request
after the other. What the servers use at rest is subtracted.
"""

import argparse
import json
import os
import re
import secrets
import ssl
import subprocess
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from http.client import HTTPSConnection
from http.cookies import SimpleCookie
from pathlib import Path
from statistics import median
from urllib.parse import urlencode

from benchmarks import page
from benchmarks.plan import HOLDFAST, ROOT, TIMEOUT_S, CommandError, healthy, machines_for, publish, run, say
from benchmarks.usage import Meter

TITLE = "What the cluster costs a request"
VIP, PLAIN = "10.78.6.100", "10.78.6.14"
FOURTH = f", plain: {PLAIN}"
SPEC = f"""\
name: price
hosts: {{a: 10.78.6.11, b: 10.78.6.12, c: 10.78.6.13{FOURTH}}}
layers:
  edge: {{vip: {VIP}}}
  shop: {{kind: app, domains: [shop.example.org], source: shop, command: python3 -m shop, packages: [PACKAGES],
    database: database}}
  blog: {{kind: app, domains: [blog.example.org], source: site, php: ., database: maria, cache: none,
    environment: {{SITE_URL: "https://blog.example.org", ADMIN_EMAIL: me@example.org}},
    secrets: [ADMIN_PASSWORD, SITE_SECRET], files: [wp-content/uploads], before_release: php install.php,
    build_packages: [wordpress, wordpress-l10n, wordpress-theme-twentytwentyfive],
    build: ["cp --recursive --dereference --update=none /usr/share/wordpress/. ."]}}
  database: {{}}
  maria: {{kind: database, engine: galera, hosts: [a, b, c]}}
  cache: {{}}
  uploads: {{kind: files, hosts: [a, b, c]}}
"""
WORDPRESS = ROOT / "examples/wordpress/site"
# The file of the cluster. That of the lab has the plain server, too, so that it gets the same packages.
THREE = "three.yaml"
IDLE_S, WARM_S, BUSY_S, ROUNDS = 20, 3, 6, 3
UPLOAD_BYTES, SHOWN_UNITS = 100_000, 4
FORM = "application/x-www-form-urlencoded"


class Visitor:
    """One browser at one site: a connection that is kept, and cookies."""

    def __init__(self, address: str, name: str) -> None:
        # What is measured is time; that the certificate is good is tested elsewhere.
        context = ssl.create_default_context()
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        self.connection = HTTPSConnection(address, context=context, timeout=30)
        self._name, self._cookies = name, SimpleCookie()

    @property
    def cookie(self) -> str:
        """The header with all cookies."""
        return "; ".join(f"{name}={each.value}" for name, each in self._cookies.items())

    def log_in(self, password: str) -> None:
        """Log in as WordPress's administrator."""
        self.ask("/wp-login.php", urlencode({"log": "admin", "pwd": password}).encode(), 302, Content_Type=FORM)

    def ask(self, path: str, body: bytes | None = None, status: int = 200, **headers: str) -> bytes:
        """Return the body of an answer. Raises CommandError for another status."""
        named = {name.replace("_", "-"): text for name, text in headers.items()} | {"Host": self._name}
        if self._cookies:
            named["Cookie"] = self.cookie
        self.connection.request("POST" if body else "GET", path, body, named)
        answer = self.connection.getresponse()
        text = answer.read()
        if answer.status != status:
            raise CommandError(f"{self.connection.host}{path}: status {answer.status}: {text[-500:]!r}")
        for line in answer.headers.get_all("Set-Cookie", []):
            self._cookies.load(line)
        return text


class Site:
    """WordPress and the shop at one address. Each public method is one kind of request."""

    def __init__(self, address: str, password: str) -> None:
        self._reader, self._editor = Visitor(address, "blog.example.org"), Visitor(address, "blog.example.org")
        self._customer = Visitor(address, "shop.example.org")
        self._editor.log_in(password)
        self._nonce = self._editor.ask("/wp-admin/admin-ajax.php?action=rest-nonce").decode()

    def reconnect(self) -> None:
        """Give up connections that a server may have closed meanwhile."""
        for each in (self._reader, self._editor, self._customer):
            each.connection.close()

    def page(self) -> None:
        """WordPress: the home page."""
        self._reader.ask("/")

    def own_page(self) -> None:
        """WordPress: the same, logged in."""
        self._editor.ask("/")

    def upload(self) -> None:
        """WordPress: an upload of 100 kB."""
        self._editor.ask(
            "/index.php?rest_route=/wp/v2/media",
            secrets.token_hex(UPLOAD_BYTES // 2).encode(),
            201,
            Content_Type="text/plain",
            Content_Disposition=f'attachment; filename="{secrets.token_hex(8)}.txt"',
            X_WP_Nonce=self._nonce,
        )

    def order(self) -> None:
        """The shop: an order."""
        body = json.dumps({"items": [{"product_id": 1 + secrets.randbelow(10), "quantity": 1}]}).encode()
        self._customer.ask("/api/orders", body, 201, Idempotency_Key=secrets.token_hex(8))


REQUESTS = (Site.page, Site.own_page, Site.upload, Site.order)


@dataclass
class Side:
    """The cluster, or the plain server. ``resting``: cores by unit without a visitor."""

    site: Site
    meter: Callable[[], Meter]
    resting: dict[str, float] = field(default_factory=dict)


@dataclass
class Cost:
    """Of one kind of request: how long each took, and the processor time of all together by unit (ms)."""

    times_ms: list[float] = field(default_factory=list)
    used_ms: Counter[str] = field(default_factory=Counter)

    @property
    def cpu_ms(self) -> float:
        """The processor time of one."""
        return self.used_ms.total() / len(self.times_ms)


def repeat(site: Site, request: Callable[[Site], None], for_s: float) -> list[float]:
    """Send one request after the other; return how long each took (ms)."""
    site.reconnect()
    times_ms, until_s = [], time.monotonic() + for_s
    while (begun_s := time.monotonic()) < until_s:
        request(site)
        times_ms.append(1000 * (time.monotonic() - begun_s))
    return times_ms


def costs(sides: tuple[Side, ...], request: Callable[[Site], None]) -> list[Cost]:
    """Return what a request costs each side."""
    found = [Cost() for _ in sides]
    for side in sides:
        repeat(side.site, request, WARM_S)
    for side, cost in [*zip(sides, found, strict=True)] * ROUNDS:
        meter = side.meter()
        cost.times_ms += repeat(side.site, request, BUSY_S)
        for unit, cores in meter.cores().items():
            cost.used_ms[unit] += round(1000 * (cores - side.resting.get(unit, 0)) * meter.elapsed_s)
    return found


def inside(folder: Path, host: str, script: str, stdin: bytes = b"") -> bytes:
    """Run a script on a machine, and return its output. Raises CommandError."""
    argv = (*HOLDFAST, "lab", "shell", host, "--", "bash", "-c", script)
    done = subprocess.run(argv, cwd=folder, input=stdin, capture_output=True, check=False, timeout=TIMEOUT_S)
    if done.returncode:
        raise CommandError(f"{host}: {done.stderr[-3000:].decode(errors='replace')}")
    return done.stdout


def read_admin_password(folder: Path, application: str) -> str:
    """Return the password of a WordPress's administrator."""
    variables = inside(folder, "a", f"cat /etc/holdfast/app-{application}.env").decode()
    return str(re.findall(r'ADMIN_PASSWORD="?(\w+)', variables)[0])


def set_up(folder: Path, applications: tuple[str, ...] = ("blog", "shop")) -> None:
    """Make the cluster, and give the plain server the same releases."""
    (folder / THREE).write_text((folder / "cluster.yaml").read_text().replace(FOURTH, ""))
    run([*HOLDFAST, "apply", "--yes", "--file", THREE], folder)
    for name in applications:
        packed = inside(folder, "a", f"tar -C /opt/holdfast/app-{name}/current -c .")
        inside(folder, "plain", f"mkdir -p /srv/{name} && tar -C /srv/{name} -x", packed)
    inside(folder, "plain", Path(__file__).with_name("plain_server.sh").read_text())


def measure(folder: Path) -> str:
    """Return the section of the page."""
    healthy(folder, ("env", f"HOLDFAST_FILE={THREE}", *HOLDFAST))
    sides = (
        Side(Site(PLAIN, "plain"), lambda: Meter(folder, ["plain"])),
        Side(Site(VIP, read_admin_password(folder, "blog")), lambda: Meter(folder, "abc")),
    )
    meters = [side.meter() for side in sides]
    time.sleep(IDLE_S)
    for side, meter in zip(sides, meters, strict=True):
        side.resting = meter.cores()
    return report({(request.__doc__ or "").removesuffix("."): costs(sides, request) for request in REQUESTS})


def report(found: dict[str, list[Cost]]) -> str:
    """Print where the time goes, and return the section. ``found``: each request's cost on both sides."""

    def beside(one: float, three: float) -> tuple[str, ...]:
        return f"{one:.3g}", f"{three:.3g}", f"{three / one:.2f}"

    def shares(cost: Cost) -> str:
        most = cost.used_ms.most_common(SHOWN_UNITS)
        return ", ".join(f"{unit} {used_ms / len(cost.times_ms):.1f}" for unit, used_ms in most)

    rows = [
        (what, *beside(median(one.times_ms), median(three.times_ms)), *beside(one.cpu_ms, three.cpu_ms))
        for what, (one, three) in found.items()
    ]
    head = ("", "time, one server (ms)", "cluster", "ratio", "processor time, one server (ms)", "cluster", "ratio")
    where = [(what, *map(shares, pair)) for what, pair in found.items()]
    say(page.table(("where the processor time goes (ms)", "one server", "cluster"), where))
    return "\n\n".join(
        (
            "`python -m benchmarks.price`: one plain server with local sockets, and a cluster of three, in turns.\n"
            "One visitor sends one request after the other. Times are medians. Processor time is that of all\n"
            f"servers, less what they use at rest. The computer's load average was {os.getloadavg()[1]:.0f}.",
            page.table(head, rows),
        )
    )


def main() -> None:
    """Measure, and print the tables."""
    parser = argparse.ArgumentParser(description=TITLE)
    parser.add_argument("--page", action="store_true", help="replace this section of docs/measured.md")
    chosen = parser.parse_args()

    def section() -> str:
        say("a lab of four machines, and both sites on them (some minutes)")
        with machines_for(SPEC, WORDPRESS) as folder:
            set_up(folder)
            return measure(folder)

    publish(TITLE, section, to_page=chosen.page)


if __name__ == "__main__":
    main()
