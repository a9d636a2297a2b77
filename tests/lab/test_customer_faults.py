"""When customers fail, somebody is told within three minutes, the status is not healthy, and the cause is named."""

import json
import re
import time
from contextlib import contextmanager
from threading import Event

import pytest

from holdfast.host.waiting import holds_within, wait_until
from holdfast.testing.lab.plan import gateway
from tests.support.lab import customer_faults as faults
from tests.support.lab.alert_receivers import web_server
from tests.support.lab.cluster import own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.long]

TOLD_WITHIN_S = 180
# Each path is compared with its own past, so it needs one.
CALM_S = 90
# Each fault, the alerts that may tell of it, and what the cause must say. Those that leave most traces come last.
CASES = (
    (faults.redirect_loop, "RequestsFail", r"loop: https://album\.test/.* → http://album\.test/"),
    (faults.closed_uploads, "RequestsFail", r"uploads/photos/\.htaccess:1: Require all denied"),
    (faults.hanging_workers, "WorkersStalled", r"jobs wait in receipts.*waits for an answer from 10\.149\.78\."),
    (faults.dropped_index, "RequestsSlow|RequestsFail", r"index may be missing: SELECT sum\(id\) FROM orders"),
    (faults.expired_certificate_outside, "RequestsFail", r"cURL error 60.*expired"),
    (faults.folder_of_root, "RequestsFail", r"avatars.*Permission denied"),
    (faults.missing_column, "RequestsFail", r"Unknown column 'caption'"),
    (faults.wrong_password, "RequestsFail", r"Access denied for user 'app_album'"),
    (faults.deadlocks, "RequestsFail", r"deadlock detected|of postgres in PostgreSQL .* blocks"),
    (faults.no_inodes, "RequestsFail", r"/var/lib/app/sessions.*inodes"),
    (faults.descriptor_leak, "RequestsFail", r"open files; its limit"),
    (faults.expired_certificate, "RequestsFail", r"certificate has expired"),
    (faults.black_hole, "RequestsFail|RequestsSlow", r"large packets between c and a, b vanish"),
)


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    """The site with its customers, and the messages that its receiver gets."""
    keys, always = tmp_path_factory.mktemp("keys"), Event()
    always.set()
    with own_cluster(tmp_path_factory, "faulty", faults.SPEC, "faulty") as cluster:
        address = gateway(cluster.lab.plan)
        with web_server(address) as messages:
            (cluster.folder / "hook").write_text(f"{messages.url}/hook\n")
            cluster.edit("metrics: {", "metrics: {alerts: [{webhook: hook}], ")
            cluster.holdfast("apply", "-y", timeout_s=1800)
            cluster.ready()
            site = faults.Site(cluster)
            with (
                faults.outside_service(address, site.is_printer_answering) as printer,
                faults.outside_service(address, always, keys / "good", days_left=2) as site.settings,
                faults.outside_service(address, always, keys / "old", days_left=-2) as site.expired_service,
            ):
                site.install(printer["pay"])
                with site.customers():
                    yield site, messages


@contextmanager
def injected(site, fault):
    """Wait until all is calm, and keep a fault in place while the block runs."""
    cluster = site.cluster
    wait_until("customers to be served", site.is_serving, 300, 2)
    served_s = time.monotonic()
    cluster.ready(300)
    names = {name for _, alerts, _ in CASES for name in alerts.split("|")}

    def is_quiet():
        return names.isdisjoint(alert["name"] for alert in cluster.data("alert", "list")["alerts"])

    wait_until("the earlier alerts to end", is_quiet, 600, 5)
    time.sleep(max(served_s + CALM_S - time.monotonic(), 0))
    steps = fault(site)
    next(steps)
    try:
        yield
    finally:
        next(steps, None)


def test_nothing_is_found_while_all_is_well(running):
    site, _ = running
    with injected(site, lambda _: iter([None])):
        diagnosis = site.cluster.data("diagnose")
    assert diagnosis["cause"] is None

    # The leader creates PostgreSQL's view within five minutes.
    def has_both_databases():
        statements = site.cluster.data("diagnose")["statements"]
        return {each["member"].partition("@")[0] for each in statements} == {"postgres", "mariadb"}

    assert holds_within(has_both_databases, 330, 20)


def test_a_job_that_takes_the_processors_is_named(running):
    """Customers hardly notice it, so no alert is due."""
    site, _ = running
    with injected(site, faults.compressing_job):
        time.sleep(30)
        assert "gzip (nightly.service)" in json.dumps(site.cluster.data("diagnose"))


@pytest.mark.parametrize(("fault", "names", "cause"), CASES, ids=[case[0].__name__ for case in CASES])
def test_a_fault_is_told_and_its_cause_is_named(running, measured, fault, names, cause):
    site, messages = running
    with injected(site, fault):
        begun_s = time.monotonic()

        def find_alert():
            told = (
                (at_s, alert) for at_s, _, message in messages.came if at_s > begun_s for alert in message["alerts"]
            )
            firing = (each for each in told if each[1]["status"] == "firing")
            return next((each for each in firing if re.fullmatch(names, each[1]["labels"]["alertname"])), None)

        told_at_s, alert = wait_until(f"the alert {names}", find_alert, 2 * TOLD_WITHIN_S, 1)
        health, diagnosis = site.cluster.status()["health"], site.cluster.data("diagnose")
    print(json.dumps({"alert": alert["annotations"], "cause": diagnosis["cause"], "leads": diagnosis["leads"][:5]}))
    site.cluster.refuse_secrets(json.dumps(alert), "an alert")
    measured(f"{fault.__name__} was told after (s)", told_at_s - begun_s)
    measured("the first message had the cause", str(bool(re.search(cause, " ".join(alert["annotations"].values())))))
    assert health != "healthy"
    assert re.search(cause, diagnosis["cause"]["what"])
    with measured.in_time():
        assert told_at_s - begun_s < TOLD_WITHIN_S
