"""The login in a real browser, beside an application on another port of the same name.

The console's server and page are real. Its data and the alert servers are imitated, and Debian's libraries are empty.
"""

import shutil
import socket
import subprocess
import threading
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

import pytest
from selenium.webdriver.common.by import By

from holdfast.core.contract.templates import render
from holdfast.engines.metrics.dashboard.build import STATIC_FILES
from holdfast.engines.metrics.dashboard.service import web
from holdfast.engines.metrics.dashboard.service.__main__ import make_tls_context
from holdfast.engines.metrics.dashboard.service.login import Login, Logouts
from holdfast.host.waiting import wait_until
from tests.support.console import AlertServers, open_browser

pytestmark = [pytest.mark.slow, pytest.mark.skipif(not shutil.which("chromedriver"), reason="needs chromedriver")]

PASSWORDS = {"anna": "long and random", "eve": "known to the application"}
MAKE_CERTIFICATE = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=shop -keyout page.pem -out page.pem"
OVERVIEW = {
    "cluster": "bakery",
    "now": 0,
    "headline": {"tone": "good", "title": "Customers are served"},
    **dict.fromkeys(("hosts", "applications", "members"), ()),
}
# All that a page can try on another port: cookies, its own storage, a login, a logout, and requests for data.
INTERFERE = """
    const [console, token, password, done] = arguments;
    for (const name of ["holdfast", "holdfast-session"]) {
        document.cookie = `${name}=${token}; Path=/`;
        localStorage.setItem(name, token);
    }
    const send = (path, options) => fetch(console + path, { credentials: "include", mode: "no-cors", ...options });
    Promise.allSettled([
        send("logout", { method: "POST", body: "" }),
        send("login", { method: "POST", body: new URLSearchParams({ user: "eve", password }) }),
        send("api/backups"),
    ]).then(() => done());
"""


class Application(BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.cookies.append(self.headers.get("Cookie", ""))
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(f'<a href="{self.server.console}#/logs?words=alert">alert</a>'.encode())

    def log_message(self, *_):
        pass


@pytest.fixture(scope="module")
def browser():
    with open_browser("no-proxy-server", "ignore-certificate-errors") as visitor:
        yield visitor


@pytest.fixture
def site(request, tmp_path, monkeypatch, browser):
    """A console and an application: with "https" as on the floating address, and with "http" as through a tunnel."""
    scheme, alert_servers, tls = getattr(request, "param", "http"), AlertServers(), None
    for name in STATIC_FILES:
        (tmp_path / name).write_text(render("holdfast.engines.metrics.dashboard", f"{name}.j2"))
    for url, (path, content_type) in web.STATIC_FILES.items():
        (tmp_path / path.name).touch()
        monkeypatch.setitem(web.STATIC_FILES, url, (tmp_path / path.name, content_type))
    backups_asked = []
    handlers = {"/api/overview": lambda *_: OVERVIEW, "/api/backups": lambda *_: backups_asked.append(True)}
    login = Login(PASSWORDS, "key", Logouts(alert_servers, tmp_path / "logouts"))
    monkeypatch.setattr(web, "STATIC_DIR", tmp_path)
    monkeypatch.setattr(web, "API_HANDLERS", handlers)
    monkeypatch.setattr(web, "WRONG_PASSWORD_DELAY_S", 0)
    monkeypatch.setattr(web.ConsoleHandler, "login", login, raising=False)
    monkeypatch.setattr(web.ConsoleHandler, "sources", None, raising=False)
    application = ThreadingHTTPServer(("127.0.0.1", 0), Application)
    if scheme == "https":
        subprocess.run(MAKE_CERTIFICATE.split(), cwd=tmp_path, check=True, capture_output=True)
        tls = make_tls_context(tmp_path)
        application.socket = tls.wrap_socket(application.socket, server_side=True, do_handshake_on_connect=False)
    console = web.ConsoleServer(socket.create_server(("127.0.0.1", 0)), tls)
    with ExitStack() as stack:
        for server in (application, console):
            stack.enter_context(server)
            threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
            stack.callback(server.shutdown)
        urls = [f"{scheme}://127.0.0.1:{server.socket.getsockname()[1]}/" for server in (console, application)]
        application.cookies, application.console = [], urls[0]
        yield SimpleNamespace(
            console=urls[0],
            application=urls[1],
            cookies=application.cookies,
            alert_servers=alert_servers,
            backups_asked=backups_asked,
            login=login,
        )
        browser.browser.get("about:blank")
        browser.browser.execute_cdp_cmd("Network.clearBrowserCookies", {})


def log_in(browser, site):
    """Log in on a page that asks only for the overview, and return the token."""
    browser.log_in(f"{site.console}#/logs", "anna", PASSWORDS["anna"])
    browser.wait_for("#cluster", "bakery")
    return read_token(browser)


def read_token(browser):
    return browser.browser.execute_script("return localStorage.getItem('holdfast-session')")


@pytest.mark.parametrize("site", ["http", "https"], indirect=True)
def test_an_application_gets_nothing_of_a_login(browser, site):
    token = log_in(browser, site)
    browser.browser.get(site.application)
    assert set(site.cookies) == {""}
    assert read_token(browser) is None
    assert site.login.verify_session(token) == "anna"


@pytest.mark.parametrize("site", ["http", "https"], indirect=True)
def test_an_application_can_neither_begin_nor_change_nor_use_a_session(browser, site):
    def interfere():
        browser.browser.get(site.application)
        planted = site.login.create_session("eve", PASSWORDS["eve"])
        browser.browser.execute_async_script(INTERFERE, site.console, planted, PASSWORDS["eve"])
        # As from the link in an alert.
        browser.browser.find_element(By.LINK_TEXT, "alert").click()

    interfere()
    browser.wait_for("form", "Log in", 10)
    token = log_in(browser, site)
    interfere()
    browser.wait_for("#cluster", "bakery")
    assert (read_token(browser), site.backups_asked) == (token, [])


def test_a_login_holds_for_a_reload_and_a_second_tab_until_the_logout(browser, site):
    token, first_tab = log_in(browser, site), browser.browser.current_window_handle
    assert browser.browser.current_url.endswith("#/logs")
    browser.browser.refresh()
    browser.wait_for("#cluster", "bakery")
    browser.browser.switch_to.new_window("tab")
    browser.browser.get(site.console)
    browser.wait_for("#cluster", "bakery")
    browser.press("Log out")
    wait_until("the logout", lambda: not site.login.verify_session(token), 10, 0.1)
    assert "bakery" not in browser.text("body")
    browser.browser.close()
    browser.browser.switch_to.window(first_tab)
    browser.wait_for("form", "Log in", 10)
    assert read_token(browser) is None


def test_a_logout_is_repeated_until_the_other_hosts_know(browser, site):
    log_in(browser, site)
    site.alert_servers.is_up = False
    browser.press("Log out")
    browser.wait_for("[role=alert]", "the other hosts could not be told")
    assert read_token(browser) is None
    site.alert_servers.is_up = True
    wait_until("the note of the logout", lambda: site.alert_servers.notes, 20, 0.1)


def test_the_form_returns_after_a_wrong_password_and_when_a_session_has_ended(browser, site):
    browser.log_in(site.console, "anna", "wrong")
    browser.wait_for("[role=alert]", "wrong user or password")
    browser.browser.switch_to.active_element.send_keys(PASSWORDS["anna"] + "\n")
    browser.wait_for("#cluster", "bakery")
    site.login.end_session(read_token(browser))
    browser.browser.refresh()
    browser.wait_for("form", "Log in", 10)
