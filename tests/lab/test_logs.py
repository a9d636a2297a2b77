"""Log lines of every host are found, whichever server is left; and the page shows them to those who may see it."""

import re
import shutil
import time
from collections.abc import Iterator

import pytest
from selenium import webdriver
from selenium.webdriver.common.by import By
from selenium.webdriver.support.expected_conditions import visibility_of_element_located
from selenium.webdriver.support.ui import WebDriverWait

from tests.support.lab.cluster import LabCluster
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

ARRIVED_WITHIN_S = 20.0
COMPLETE_WITHIN_S = 90.0
OPENS_WITHIN_S = 1.0


@pytest.fixture
def logging(cluster: LabCluster) -> LabCluster:
    if "logs" not in cluster.design.spec.layers:
        # The tests of alerts leave their layer behind.
        metrics = "" if "metrics" in cluster.design.spec.layers else "\n  metrics: {hosts: [b, c]}"
        cluster.edit("  cache: {}", "  cache: {}\n  logs: {hosts: [b, c]}" + metrics)
        # The server is built from its source.
        cluster.holdfast("apply", "-y", timeout_s=900)
    return cluster


def found(cluster: LabCluster, word: str, *options: str) -> set[tuple[str, str]]:
    return {(each["host"], each["text"]) for each in cluster.data("logs", word, "-n", "1000", *options)["lines"]}


def until_found(cluster: LabCluster, word: str, lines: set[tuple[str, str]], within_s: float, *options: str) -> float:
    """Wait until just these lines are found; return how long that took, in seconds."""
    begun_s = time.monotonic()
    while (seen := found(cluster, word, *options)) != lines:
        assert time.monotonic() - begun_s < within_s, f"{len(seen)} lines, {len(lines)} were written"
        time.sleep(0.5)
    return time.monotonic() - begun_s


def write(cluster: LabCluster, word: str, number: int) -> set[tuple[str, str]]:
    """Have every host write lines; return them."""
    for host in cluster.hosts:
        cluster.inside(host, "sh", "-c", f"seq -f '{word} %g' {number} | systemd-cat -t trial")
    return {(host, f"{word} {each}") for host in cluster.hosts for each in range(1, number + 1)}


def test_a_long_line_is_found_whole_or_says_that_it_was_cut(logging: LabCluster) -> None:
    for size in (100_000, 400_000):
        line = f"printf 'begin{size} %0{size}d end{size}' 0 | systemd-cat -t trial"
        logging.inside("a", "sh", "-c", line)
        begun_s = time.monotonic()
        while not (lines := found(logging, f"begin{size}")):
            assert time.monotonic() - begun_s < ARRIVED_WITHIN_S
            time.sleep(0.5)
        ((_, text),) = lines
        assert text.endswith(f" end{size}" if size < 300_000 else " bytes)")


def test_a_server_that_lost_all_lines_is_complete_again(logging: LabCluster, measured: Measured) -> None:
    lines = write(logging, "sparrow", 50)
    measured("lines of all hosts were found after (s)", until_found(logging, "sparrow", lines, ARRIVED_WITHIN_S))
    logging.inside("b", "sh", "-c", "systemctl stop victorialogs; rm -rf /var/lib/victorialogs/*")
    # Nobody notices: the other one has everything.
    later = write(logging, "swallow", 50)
    until_found(logging, "swallow", later, ARRIVED_WITHIN_S)
    assert found(logging, "sparrow") == lines
    logging.inside("b", "systemctl", "start", "victorialogs")
    begun_s = time.monotonic()
    alone = ("--without", "a", "--without", "c")
    until_found(logging, "swallow", later, COMPLETE_WITHIN_S, *alone)
    while found(logging, "sparrow", *alone) != lines:
        assert time.monotonic() - begun_s < COMPLETE_WITHIN_S
        # It fetches only what is 15 s older than a host's newest line, and a host at rest may write none.
        write(logging, "finch", 1)
        # By itself it begins every five minutes.
        logging.inside("b", "systemctl", "start", "victorialogs-upkeep")
        # systemd starts nothing more than five times in ten seconds.
        time.sleep(3)
    measured("an emptied log server was complete after (s)", time.monotonic() - begun_s)


@pytest.fixture
def browser() -> Iterator[webdriver.Chrome]:
    options = webdriver.ChromeOptions()
    options.binary_location = shutil.which("chromium") or ""
    for each in ("headless=new", "no-sandbox", "disable-gpu", "disable-background-networking"):
        options.add_argument(f"--{each}")
    # As on a desk: a telephone shows a table instead.
    options.add_argument("--window-size=1400,1200")
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
    with webdriver.Chrome(options, webdriver.ChromeService(shutil.which("chromedriver"))) as driver:
        yield driver


def complaints(browser: webdriver.Chrome) -> list[str]:
    """What the browser's console has said since it was asked last."""
    said = browser.get_log("browser")  # type: ignore[no-untyped-call]
    return [each["message"] for each in said if each["level"] == "SEVERE"]


def test_the_page_shows_all_members_to_those_who_log_in(
    logging: LabCluster, browser: webdriver.Chrome, measured: Measured
) -> None:
    with logging.running("show", "console") as console:
        assert console.stderr
        told = console.stderr.readline() + console.stderr.readline()
        (user, password), (url,) = re.findall(r"user (\S+), password (\S+)", told)[0], re.findall(r"http://\S+", told)
        browser.get(f"{url}api/members")
        assert "postgres" not in browser.page_source
        assert "401" in str(complaints(browser))
        browser.get(url)
        browser.find_element(By.NAME, "user").send_keys(user)
        browser.find_element(By.NAME, "password").send_keys(password)
        browser.find_element(By.TAG_NAME, "button").click()
        # Members are asked once a minute.
        there = (By.CSS_SELECTOR, "#topology [data-member] .ok")
        WebDriverWait(browser, 90).until(visibility_of_element_located(there))
        begun_s = time.monotonic()
        browser.refresh()
        WebDriverWait(browser, 20, 0.05).until(visibility_of_element_located(there))
        opened_s = time.monotonic() - begun_s
        measured("the page was there after (s)", opened_s)
        boxes = browser.find_elements(By.CSS_SELECTOR, "#topology [data-member]")
        assert {each.get_attribute("data-member") for each in boxes} == {each.name for each in logging.design.members}
        WebDriverWait(browser, 20).until(lambda page: page.find_elements(By.CSS_SELECTOR, "#charts canvas"))
        assert complaints(browser) == []
        with measured.in_time():
            assert opened_s < OPENS_WITHIN_S
