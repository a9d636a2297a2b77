"""The console in a browser, through the tunnel and on port 8443: healthy, during two faults, and without contact."""

import re
import ssl
import time
from urllib.request import HTTPSHandler, ProxyHandler, build_opener

import pytest
from selenium.webdriver.common.by import By

from holdfast.clients.http import HttpClient
from holdfast.core.contract.hooks.monitoring import PAGE_PORT
from holdfast.host.waiting import wait_until
from scripts.soak.receipts import CREATE_TABLES, place_order
from tests.support.console import open_browser
from tests.support.generated_pages import UPDATE
from tests.support.lab.checkout import POSTGRES, requests, sql
from tests.support.lab.cluster import own_cluster
from tests.support.lab.customers import HASTY_S
from tests.support.project import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

SPEC = f"""\
name: console
hosts: {{a: 10.85.47.1, b: 10.85.47.2, c: 10.85.47.3}}
layers:
  edge: {{hosts: [b, c], vip: 10.85.47.10}}
{POSTGRES.layer().replace("kind: app", "kind: app, hosts: [a]")}\
  dcs: {{hosts: [a]}}
  database: {{hosts: [a]}}
  logs: {{hosts: [c]}}
  metrics: {{hosts: [b, c], page: {{public: true}}}}
"""
BOXES = """
    const boxes = document.querySelector("#topology")?.shadowRoot?.querySelectorAll("[data-member]") ?? [];
    return [...boxes].map((box) => box.dataset.member);
"""


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    with own_cluster(tmp_path_factory, "console", SPEC, "till") as cluster:
        # The log server is built from its source.
        cluster.holdfast("apply", "-y", timeout_s=900)
        cluster.healthy(300)
        sql(cluster, POSTGRES, *CREATE_TABLES)
        yield cluster


@pytest.fixture
def tunnel(shop):
    """The address, user and password that `show console` prints while customers order."""
    door = HttpClient(f"https://{shop.vip}", shop.authority, HASTY_S, host_header=POSTGRES.domain)
    with requests({"orders": (door, place_order)}), shop.running("show", "console") as console:
        told = console.stderr.readline() + console.stderr.readline()
        assert "the console on b" in told
        yield re.findall(r"http://\S+", told)[0], *re.findall(r"user (\S+), password (\S+)", told)[0]


@pytest.fixture
def owner():
    with open_browser("no-proxy-server", "ignore-certificate-errors") as visitor:
        yield visitor


def test_a_healthy_cluster_is_shown_through_the_tunnel_and_on_the_floating_address(shop, tunnel, owner, tmp_path):
    tunnel_url, user, password = tunnel
    public_url = f"https://{shop.vip}:{PAGE_PORT}/"
    # The browser cannot be given the cluster's CA, so the certificate is verified here.
    client = build_opener(ProxyHandler({}), HTTPSHandler(context=ssl.create_default_context(cafile=shop.authority)))
    with client.open(public_url, timeout=20) as answer:
        assert b"Log in" in answer.read()
    for name, url in (("tunnel", tunnel_url), ("public", public_url)):
        owner.browser.get(f"{url}api/overview")
        assert "postgres" not in owner.browser.page_source
        assert "401" in str(owner.complaints())
        # As from the link in an alert.
        owner.log_in(f"{url}#/app/{POSTGRES.app}", user, password)
        owner.wait_for("h1", POSTGRES.app)
        owner.wait_for("#view", "POST /sql", 60)
        wait_until("the charts", lambda: len(owner.browser.find_elements(By.TAG_NAME, "canvas")) == 3, 120, 1)
        owner.go("diagram")
        boxes = wait_until("the diagram", lambda: owner.browser.execute_script(BOXES), 30, 1)
        assert set(boxes) == {member.name for member in shop.design.members}
        owner.go("")
        # Members are asked once a minute.
        owner.wait_for("#headline.good", "Customers are served", 120)
        owner.wait_for(".host", "postgres leader")
        owner.wait_for("#view", "holdfast apply")
        owner.check_first_screen(tmp_path / name, "#headline")
        assert "Could not be loaded" not in owner.text("main")
        assert owner.complaints() == []
        assert owner.browser.get_cookies() == []


def test_the_first_screen_says_why_orders_fail(shop, tunnel, owner, tmp_path):
    _, user, password = tunnel
    owner.log_in(f"https://{shop.vip}:{PAGE_PORT}/", user, password)
    owner.wait_for("#headline", "Customers are served", 120)
    # A client that was never served for long counts as a scanner.
    time.sleep(90)
    sql(shop, POSTGRES, "ALTER TABLE orders RENAME TO old_orders")
    try:
        owner.wait_for("#headline.bad", POSTGRES.app, 90)
        owner.wait_for(".cause", "does not exist", 150)
        owner.check_first_screen(tmp_path / "table", "#headline", ".cause", ".remedy")
        owner.wait_for(".incident", "Acknowledge", 120)
        if UPDATE:
            owner.browser.save_screenshot(ROOT / "docs/pictures/console.png")
        owner.press("Acknowledge")
        owner.wait_for(".incident", f"Acknowledged by {user}")
        owner.press("Undo")
        wait_until("the undo", lambda: "Acknowledged by" not in owner.text("main"), 20, 1)
        owner.press("First errors")
        owner.wait_for(".line.bad", 'relation "orders" does not exist')
        owner.wait_for(".line.bad", "/sql 500")
        owner.go("logs?words=RELAT+%22does+not+exi%22")
        wait_until("the search", lambda: "/sql 500" not in owner.text("#view"), 20, 1)
        owner.wait_for(".line", "does not exist")
    finally:
        sql(shop, POSTGRES, "ALTER TABLE old_orders RENAME TO orders")
    owner.go("")
    owner.wait_for("#headline", "Customers are served", 240)


def test_a_traceback_is_one_entry_in_the_order_in_which_it_was_written(shop, tunnel, owner, tmp_path):
    frames = [f'  File "till.py", line {number}' for number in range(40, 0, -1)]
    trace = "\n".join(("Traceback (most recent call last):", *frames, "KeyError: 'card'"))
    shop.inside("a", "systemd-run", "--unit=app-crash", "--description=crash", "printf", r"%s\n", trace)
    owner.log_in(*tunnel)
    owner.wait_for("#headline", "Customers are served", 120)

    def is_found():
        owner.go(f"logs?level=errors&words=app-crash&last={int(time.time()) % 1000 + 1000}")
        time.sleep(2)
        return "KeyError" in owner.text(".line.bad")

    wait_until("the traceback", is_found, 30, 0)
    assert "till.py" not in owner.text(".line.bad")
    owner.browser.save_screenshot(tmp_path / "folded.png")
    owner.browser.find_element(By.CSS_SELECTOR, ".line summary").click()
    # The page is drawn again meanwhile.
    time.sleep(6)
    assert re.findall(r"Traceback.*|  File.*|KeyError.*", owner.text(".line.bad")) == trace.split("\n")
    assert [line["text"] for line in shop.data("logs", "till.py", "--unit", "app-crash")["lines"]] == frames
    assert owner.complaints() == []


def test_the_tunnel_moves_on_when_its_host_dies(shop, tunnel, owner, tmp_path):
    owner.log_in(*tunnel)
    owner.wait_for("#headline", "Customers are served", 120)
    shop.lab.power_off("b")
    try:
        # In one look, because the tunnel may be back a moment later.
        owner.wait_for("main:has(#headline.grey) #contact", "No contact since", 18)
        owner.browser.save_screenshot(tmp_path / "no-contact.png")
        # The same page, with the same session.
        owner.wait_for("#headline", "b does not answer", 90)
        owner.wait_for(".finding .remedy", "holdfast host replace b", 60)
        owner.check_first_screen(tmp_path / "host", "#headline", ".remedy")
        owner.wait_for("#view", "b stopped answering", 90)
    finally:
        shop.power("on", "b")
    owner.wait_for("#view", "b did not answer for", 180)
    assert re.findall(r"(\w+) (?:did not answer for|stopped answering)", owner.text("#view")) == ["b"]
