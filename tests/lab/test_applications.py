"""The company of the example: three applications on the same servers, each with its own visitors and data."""

import asyncio
import json
import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import suppress
from urllib.parse import urlencode

import pytest

from holdfast.clients.http import HttpClient
from holdfast.ssh.connection import NotSentError, UnansweredError
from holdfast.state.vault import Vault
from holdfast.testing.drills.statistics import is_steady, longest_gap
from tests.support.lab.cluster import IGNORED, LabCluster
from tests.support.lab.customers import CALM_GAP_S
from tests.support.lab.measurements import Measured
from tests.support.project import ROOT

pytestmark = pytest.mark.lab

COMPANY = ROOT / "examples/company"
# What visitors read at the front page of each.
PAGES = {
    "shop.example.org": "The Chandlery",
    "news.example.org": "Sign In - Miniflux",
    "www.example.org": "Example Company",
}
EVERY_S, CALM_S = 0.1, 3.0


@pytest.fixture
def company(cluster: LabCluster) -> Iterator[LabCluster]:
    """The shared cluster with the layers of the example; its shop stays the application that it is."""
    shutil.copytree(COMPANY / "site", cluster.folder / "site", ignore=IGNORED, dirs_exist_ok=True)
    layers = (COMPANY / "cluster.yaml").read_text().partition("layers:\n")[2]
    for before, after in (
        ("  shop: {kind: app,", "  app: {"),
        ("../shop", "examples/shop"),
        ("10.77.10.100", cluster.vip),
    ):
        assert before in layers
        layers = layers.replace(before, after)
    cluster.file.write_text(cluster.spec.partition("layers:\n")[0] + "layers:\n" + layers)
    cluster.holdfast("apply", "-y")
    yield cluster
    cluster.file.write_text(cluster.spec)
    cluster.holdfast("apply", "-y")


def ask(cluster: LabCluster, url: str, *options: str, stdin: str = "") -> str:
    """Return the head and body of a page behind the floating address, whose certificate must have the name."""
    where = ("--cacert", str(cluster.authority), "--connect-to", f"::{cluster.vip}:")
    argv = ("curl", "--silent", "--show-error", "--include", "--max-time", "10", *where, *options, url)
    return subprocess.run(argv, input=stdin, capture_output=True, text=True, check=True).stdout


def started(cluster: LabCluster, *units: str) -> str:
    """Return the processes of some units on one host."""
    return cluster.inside("a", "systemctl", "show", "--property=Id,MainPID", *units)


@pytest.mark.long
def test_three_applications_share_servers_but_neither_visitors_nor_data(company: LabCluster) -> None:
    for name, title in PAGES.items():
        assert title in ask(company, f"https://{name}/"), name
    assert ask(company, f"https://{company.vip}/", "--insecure").split()[1] == "404"
    login_holds_on_all_hosts(company)
    nobody_opens_a_database_of_others(company)
    # A release of one touches no other.
    others = started(company, "app.service", "app-news.service")
    page = company.folder / "site/pages/index.html"
    page.write_text(page.read_text().replace("good things", "better things"))
    told = company.holdfast("release", "--app", "site", "-y").stdout
    assert "better things" in ask(company, "https://www.example.org/")
    assert re.findall(r"(?:app|news)@\w", told) == []
    assert started(company, "app.service", "app-news.service") == others
    company.holdfast("release", "rollback", "--app", "site", "-y")
    assert company.data("plan")["changes"] == []


def login_holds_on_all_hosts(cluster: LabCluster) -> None:
    """The reader's first user logs in with the generated password, and is known to the reader of each host."""
    jar = cluster.folder / "cookies"
    browser = ("--cookie-jar", str(jar), "--cookie", str(jar))
    page = ask(cluster, "https://news.example.org/", *browser)
    token = re.search(r'name="csrf" value="([^"]+)"', page)
    assert token, page
    password = json.loads(Vault.beside(cluster.file).path.read_text())["app-news/admin_password"]
    form = urlencode({"csrf": token[1], "username": "admin", "password": password})
    ask(cluster, "https://news.example.org/login", *browser, "--data", "@-", stdin=form)
    cookies = "; ".join("=".join(line.split("\t")[5:7]) for line in jar.read_text().splitlines() if "\t" in line)
    for member in cluster.design.members_of("news"):
        port = cluster.design.declarations[member].offers[0].port
        url = f"http://{cluster.design.spec.host(member.host).address}:{port}/settings"
        assert "Settings - Miniflux" in cluster.inside(member.host, "curl", "--silent", "--cookie", cookies, url)


def nobody_opens_a_database_of_others(cluster: LabCluster) -> None:
    """The reader's own login opens no other application's database; nor would it, had it a way in."""
    enter = '. /etc/holdfast/app-news.env; psql -Atc "select current_user" "$(echo "$DATABASE_URL" | sed "$0")" 2>&1'
    assert cluster.inside("a", "sh", "-c", enter, "") == "app_news\n"
    assert "no pg_hba.conf entry" in cluster.inside("a", "sh", "-c", enter, "s,/app_news?,/app?,", check=False)
    right = "select has_database_privilege('app_news', 'app', 'connect')"
    assert cluster.inside("a", "runuser", "-u", "postgres", "--", "psql", "-Atc", right) == "f\n"


@pytest.mark.long
def test_all_applications_serve_again_when_any_host_dies(company: LabCluster, measured: Measured) -> None:
    for host in company.hosts:
        gaps = asyncio.run(gaps_without(company, host))
        for name, gap_s in gaps.items():
            measured(f"{host} without power: {name} silent for (s)", gap_s)
        company.power("on", host)
        company.ready()
        with measured.in_time():
            assert max(gaps.values()) < 5.0, gaps


async def gaps_without(cluster: LabCluster, host: str) -> dict[str, float]:
    """Cut a host's power among visitors of all applications; return how long each was silent (s)."""
    moments: dict[str, list[float]] = {name: [] for name in PAGES}
    over = asyncio.Event()

    async def visit(name: str) -> None:
        door = HttpClient(f"https://{cluster.vip}", cluster.authority, host_header=name)
        while not over.is_set():
            with suppress(NotSentError, UnansweredError):
                answer = await door.ask("GET", "/", timeout_s=1.0)
                if answer.status == 200 and PAGES[name] in answer.body.decode():
                    moments[name].append(time.monotonic())
            await asyncio.sleep(EVERY_S)
        await door.close()

    async def all_served() -> float:
        """Wait until nobody has waited long for a while; return that moment."""
        begun = time.monotonic()
        async with asyncio.timeout(60):
            while (now := time.monotonic()) < begun + CALM_S or not all(
                is_steady(seen, now, CALM_S, CALM_GAP_S) for seen in moments.values()
            ):
                await asyncio.sleep(EVERY_S)
        return now

    async with asyncio.TaskGroup() as visitors:
        for name in PAGES:
            visitors.create_task(visit(name))
        before = await all_served()
        await asyncio.to_thread(cluster.power, "off", host)
        after = await all_served()
        over.set()
    return {name: longest_gap(seen, before, after).length_s for name, seen in moments.items()}
