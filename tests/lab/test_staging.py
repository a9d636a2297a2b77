"""A plugin is updated on a staging copy, in a browser, and is then live on all servers."""

import json
import re
import shutil
import zipfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Any

import pytest
from selenium import webdriver
from selenium.webdriver.common.by import By
from selenium.webdriver.support.expected_conditions import presence_of_element_located, text_to_be_present_in_element
from selenium.webdriver.support.ui import WebDriverWait

from tests.support.lab.agency import HOSTS, NETWORK, PASSWORD, VIP, Agency
from tests.support.lab.measurements import Measured
from tests.support.lab.staging import password, remove, visit
from tests.support.project import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.long]

NAME, GREETER = "staging.bakery.example", "wp-content/plugins/greeter/greeter.php"
LIVE = "/opt/holdfast/app/current"
# Arguments: ports. Prints those of this host that let the caller in, and files of production that it can read.
TRY = """
for port; do timeout 3 bash -c ": < /dev/tcp/127.0.0.1/$port" 2> /dev/null && echo "$port"; done
find /srv/files/*/* /etc/holdfast/app.env /opt/holdfast/app/releases -type f -readable 2> /dev/null
exit 0
"""
# Arguments: addresses. Prints for each 0 if its edge lets the caller in, 1 if it is refused, and 124 if it hangs.
TRY_EDGES = 'for address; do timeout 5 bash -c ": < /dev/tcp/$address/443" 2> /dev/null; echo $?; done'
OUTSIDE = f"{NETWORK}.1"
THROUGH_DATABASE = f"""
cd /var/lib/holdfast-staging/app/database
mariadb --no-defaults --socket=socket --user="$(id -un)" app 2>&1 << END || true
INSTALL SONAME 'ha_federatedx';
CREATE TABLE charges (n INT PRIMARY KEY) ENGINE=FEDERATED CONNECTION='mysql://shop@{OUTSIDE}:80/bank/charges';
SELECT * FROM charges;
END
"""


@pytest.fixture
def browser() -> Iterator[webdriver.Chrome]:
    options = webdriver.ChromeOptions()
    options.binary_location = shutil.which("chromium") or ""
    options.accept_insecure_certs = True
    for each in ("headless=new", "no-sandbox", "disable-gpu", "disable-background-networking", "no-proxy-server"):
        options.add_argument(f"--{each}")
    options.add_argument(f"--host-resolver-rules=MAP {NAME} {VIP}, MAP * ~NOTFOUND")
    options.add_argument("--window-size=1400,1200")
    with webdriver.Chrome(options, webdriver.ChromeService(shutil.which("chromedriver"))) as driver:
        yield driver


def update_in_browser(browser: webdriver.Chrome, secret: str, plugin: Path) -> None:
    """Log in, upload a plugin, and let it replace the one that is there."""
    wait = WebDriverWait(browser, 120)
    # It keeps this password for the whole site.
    browser.get(f"https://staging:{secret}@{NAME}/wp-content/uploads/logo.txt")
    browser.get(f"https://{NAME}/wp-admin/plugin-install.php?tab=upload")
    # The page moves the cursor after a moment, so keys could land in the other field.
    for field, text in (("user_login", "admin"), ("user_pass", PASSWORD)):
        browser.execute_script("arguments[0].value = arguments[1]", browser.find_element(By.ID, field), text)
    browser.find_element(By.ID, "wp-submit").click()
    wait.until(presence_of_element_located((By.ID, "pluginzip"))).send_keys(str(plugin))
    browser.find_element(By.ID, "pluginzip").submit()
    wait.until(presence_of_element_located((By.CLASS_NAME, "update-from-upload-overwrite"))).click()
    wait.until(text_to_be_present_in_element((By.TAG_NAME, "body"), "Plugin updated successfully"))
    assert browser.current_url.startswith(f"https://{NAME}/")


def live(agency: Agency) -> set[bool]:
    """Tell for visitors, and for every server, whether they have the new plugin."""
    files = (agency.inside(host, "cat", f"{LIVE}/{GREETER}") for host in agency.hosts)
    return {"version 2" in text for text in (agency.ask("/").text, *files)}


def try_the_copy(agency: Agency, secret: str) -> None:
    """It has the real data under its own name, and nothing that is done there reaches production."""
    assert visit(agency, NAME, "/", "wrong")[0] == 401
    status, page = visit(agency, NAME, "/bread/", secret)
    assert (status, f"//{NAME}/wp-content/uploads/logo.txt" in page, VIP in page) == (200, True, False)
    assert visit(agency, NAME, "/wp-content/uploads/logo.txt", secret)[0] == 200
    assert visit(agency, NAME, "/wp-content/uploads/woocommerce_uploads/recipe.txt", secret)[0] == 403
    assert visit(agency, NAME, "/", secret, "contact=from+the+copy") == (200, "sent")
    assert "caught" in agency.holdfast("mail", "list", "--app", "staging_app").stdout
    write = "require 'wp-load.php'; update_option('blogname', 'A copy'); unlink('wp-content/uploads/logo.txt');"
    agency.holdfast("staging", "run", "--", "php", "-r", write)
    assert "A copy" in visit(agency, NAME, "/", secret)[1]
    assert agency.holdfast("staging", "run", "--", "bash", "-c", TRY, "try", "5000", "5001", "5002").stdout == ""


@contextmanager
def directory_of_plugins(plugin: Path, on_check: Callable[[], None]) -> Iterator[list[str]]:
    """Imitate WordPress's directory on the lab's bridge, with version 3 of the greeter; yield the paths asked for."""
    paths: list[str] = []
    greeter = {"slug": "greeter", "new_version": "3", "package": f"http://{OUTSIDE}/greeter.zip"}
    news = {"plugins": {"greeter/greeter.php": greeter}, "themes": [], "translations": [], "no_update": []}

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            paths.append(self.path)
            if len(paths) == 1:
                on_check()
            self.send_response(200)
            self.end_headers()
            self.wfile.write(plugin.read_bytes() if self.path.endswith(".zip") else json.dumps(news).encode())

    with ThreadingHTTPServer((OUTSIDE, 80), Handler) as server:
        Thread(target=server.serve_forever).start()
        try:
            yield paths
        finally:
            server.shutdown()


def packed(folder: Path, text: str) -> Path:
    with zipfile.ZipFile(folder / "greeter.zip", "w") as archive:
        archive.writestr("greeter/greeter.php", text)
    return folder / "greeter.zip"


def test_a_plugin_is_updated_on_staging_and_goes_live_with_one_command(
    agency: Agency, browser: webdriver.Chrome, measured: Measured, tmp_path: Path
) -> None:
    source = agency.folder / "site" / GREETER
    first = source.read_text().replace("ersion 2", "ersion 1").replace("Version: 2", "Version: 1")
    second = first.replace("ersion 1", "ersion 2").replace("Version: 1", "Version: 2")
    source.write_text(first)
    agency.holdfast("release", "-y", timeout_s=600)
    agency.holdfast("backup", "run", "-y", timeout_s=600)
    agency.holdfast("staging", "create", "--name", NAME, "-y", timeout_s=900)
    try:
        try_the_copy(agency, password(agency))
        update_in_browser(browser, password(agency), packed(tmp_path, second))
        assert "version 2" in visit(agency, NAME, "/", password(agency))[1]
        assert live(agency) == {False}
        agency.holdfast("staging", "run", "--", "sh", "-c", "ln -s /etc/passwd link; mkfifo pipe; echo >.envrc")
        changes = {each["name"]: bool(each["left_out"]) for each in agency.data("staging", "status")["changes"]}
        measured("changes on the copy", changes)
        assert changes.items() >= {GREETER: False, "link": True, "pipe": True, ".envrc": True}.items()

        agency.holdfast("app", "run", "--", "sh", "-c", "cd wp-content/cache; echo old | tee page.html style.css")
        agency.holdfast("staging", "promote", "-y", timeout_s=600)
        assert agency.holdfast("app", "run", "--", "ls", "wp-content/cache").stdout.split() == ["style.css"]
        assert (live(agency), source.read_text()) == ({True}, second)
        assert {each.name for each in (agency.folder / "site").iterdir()}.isdisjoint(("link", "pipe", ".envrc"))
        agency.holdfast("release", "rollback", "-y", timeout_s=600)
        assert live(agency) == {False}
        assert agency.sql("SELECT option_value = 'A copy' FROM bk7_options WHERE option_name = 'blogname'") == "0"
        assert agency.ask("/wp-content/uploads/logo.txt").status == 200
        agency.healthy()
    finally:
        source.write_text(first)
    remove(agency)
    assert "staging" not in agency.holdfast("mail", "list").stdout


def test_only_the_updater_gets_out_and_only_for_its_downloads(agency: Agency, tmp_path: Path) -> None:
    third = re.sub(r"(ersion:? )\d", r"\g<1>3", (agency.folder / "site" / GREETER).read_text())
    directory = (ROOT / "tests/data/agency/directory.php").read_text().replace("SERVER", OUTSIDE)
    run = ("staging", "run", "--", "sh", "-ec")
    agency.holdfast("backup", "run", "-y", timeout_s=600)
    agency.holdfast("staging", "create", "--name", NAME, "-y", timeout_s=900)
    agency.holdfast(*run, 'mkdir wp-content/mu-plugins; printf %s "$0" > wp-content/mu-plugins/a.php', directory)
    assert "cannot check for updates" in agency.holdfast("staging", "update", expect=1).stdout
    seen: dict[str, Any] = {}

    def try_meanwhile() -> None:
        seen["page"] = visit(agency, NAME, "/", password(agency))[0]
        seen["cron"] = agency.holdfast(*run, "php wp-cron.php").returncode
        seen["database"] = agency.holdfast(*run, THROUGH_DATABASE).stdout
        seen["status"] = agency.data("staging", "status")

    with directory_of_plugins(packed(tmp_path, third), try_meanwhile) as paths:
        assert "-> 3" in agency.holdfast("staging", "update", timeout_s=600).stdout
        assert "version 3" in visit(agency, NAME, "/", password(agency))[1]
        assert set(paths) == {"/update-check/", "/greeter.zip"}
        assert (seen["page"], seen["cron"], seen["status"]["open"]) == (200, 0, False)
        # A server that got through would wait for a greeting, and there would be no answer.
        assert "foreign data s" in seen["database"].lower()
        assert seen["status"]["update_open_until"]
        assert not agency.data("staging", "status")["update_open_until"]
        edges = agency.holdfast("staging", "run", "--", "bash", "-c", TRY_EDGES, "try", VIP, *HOSTS.values())
        assert edges.stdout.split() == ["1"] * 4

        agency.holdfast("staging", "open", "--for", "10min")
        visit(agency, NAME, "/", password(agency))
        assert "/charge/init" in paths
    remove(agency)
