"""Uses the web console in a real browser, as its owner does, and stands in for its alert servers."""

import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass

from selenium import webdriver
from selenium.common.exceptions import StaleElementReferenceException
from selenium.webdriver.common.by import By
from selenium.webdriver.support.ui import WebDriverWait

from holdfast.engines.metrics.dashboard.service.sources import SourceUnavailableError
from holdfast.engines.metrics.silences import JsonObject, make_note

# Width and height of what a browser shows at once.
PHONE, DESK = (390, 700), (1440, 800)
TEXTS = "return [...document.querySelectorAll(arguments[0])].map((element) => element.innerText).join('\\n')"
LAYOUT = """
    const controls = [...document.querySelectorAll("button, select, .btn, .nav-link, .form-control")];
    return {
        width: document.documentElement.scrollWidth,
        bottoms: arguments[0].map((selector) => document.querySelector(selector).getBoundingClientRect().bottom),
        heights: controls.map((control) => control.offsetHeight).filter(Boolean),
    };
"""


class AlertServers:
    """Stores notes, as the alert servers do for all consoles."""

    def __init__(self) -> None:
        self.notes: list[JsonObject] = []
        self.is_up = True

    def silences(self) -> list[JsonObject]:
        if not self.is_up:
            raise SourceUnavailableError("no answer")
        return self.notes

    def add_note(self, kind: str, labels: Mapping[str, str], user: str) -> None:
        self.silences().append({**make_note(kind, labels, user), "id": "1", "status": {"state": "active"}})


@dataclass(frozen=True)
class Visitor:
    """A browser with the console in it."""

    browser: webdriver.Chrome

    def log_in(self, url, user, password):
        self.browser.get(url)
        self.wait_for("form", "Log in")
        self.browser.find_element(By.NAME, "user").send_keys(user)
        self.browser.find_element(By.NAME, "password").send_keys(password + "\n")

    def go(self, address):
        self.browser.execute_script("location.hash = arguments[0]", f"#/{address}")

    def resize(self, size):
        metrics = {"width": size[0], "height": size[1], "deviceScaleFactor": 1, "mobile": size == PHONE}
        self.browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)

    def text(self, selector):
        return self.browser.execute_script(TEXTS, selector)

    def wait_for(self, selector, words, within_s=30):
        wait = WebDriverWait(self.browser, within_s, 0.2, (StaleElementReferenceException,))
        try:
            wait.until(lambda _: words in self.text(selector))
        except Exception as error:
            error.add_note(f"waited for {words!r} in {selector}; the page says:\n{self.text('body')[:3000]}")
            raise

    def press(self, text):
        self.browser.find_element(By.XPATH, f"//*[contains(@class, 'btn')][normalize-space() = '{text}']").click()

    def check_first_screen(self, picture, *selectors):
        """Assert that these elements need no scrolling on a phone or a desk, and save a picture of each."""
        for size in (PHONE, DESK):
            self.resize(size)
            self.browser.execute_script("scrollTo({top: 0, behavior: 'instant'})")
            # Charts follow a new width in the next frame.
            self.browser.execute_async_script("setTimeout(arguments[0], 500)")
            self.browser.save_screenshot(f"{picture}-{size[0]}.png")
            layout = self.browser.execute_script(LAYOUT, selectors)
            assert layout["width"] <= size[0]
            assert max(layout["bottoms"]) <= size[1], (size, layout)
            assert min(layout["heights"]) >= 44

    def complaints(self):
        """Return the errors in the browser's console since the last call."""
        return [entry["message"] for entry in self.browser.get_log("browser") if entry["level"] == "SEVERE"]


@contextmanager
def open_browser(*arguments) -> Iterator[Visitor]:
    options = webdriver.ChromeOptions()
    options.binary_location = shutil.which("chromium") or ""
    for argument in ("headless=new", "no-sandbox", "disable-gpu", "disable-background-networking", *arguments):
        options.add_argument(f"--{argument}")
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
    with webdriver.Chrome(options, webdriver.ChromeService(shutil.which("chromedriver"))) as browser:
        visitor = Visitor(browser)
        visitor.resize(DESK)
        yield visitor
