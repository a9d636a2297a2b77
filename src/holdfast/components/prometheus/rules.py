"""Whom a server asks, and by which rules it judges the answers."""

from collections.abc import Mapping
from functools import partial
from itertools import groupby
from typing import Any

from holdfast.model.alert import Alert
from holdfast.model.component import Binding
from holdfast.model.monitoring import MetricsTerms
from holdfast.model.terms import AlertsTerms

# A dead host is told within half a minute: who tells of hosts is asked more often, and judged at once.
OFTEN_S, SELDOM_S = 5, 15

Metrics = tuple[Binding[MetricsTerms], ...]


def configuration(
    metrics: Metrics, senders: tuple[Binding[AlertsTerms], ...], rules: str, tls: str
) -> dict[str, Any]:
    """Return whom a server asks, and who sends its alerts. ``tls``: the folder of its certificates."""
    keys = {"ca_file": f"{tls}/ca.crt", "cert_file": f"{tls}/client.crt", "key_file": f"{tls}/client.key"}
    targets = [f"{each.host.name}:{each.offer.port}" for each in senders]
    return {
        "global": {"scrape_interval": f"{SELDOM_S}s", "evaluation_interval": f"{SELDOM_S}s"},
        "rule_files": [rules],
        "alerting": {
            "alertmanagers": [{"scheme": "https", "tls_config": keys, "static_configs": [{"targets": targets}]}]
        },
        "scrape_configs": [_job(name, own, keys) for name, own in _jobs(metrics).items()],
    }


def _jobs(metrics: Metrics) -> dict[str, Metrics]:
    """Return who has metrics by the name under which these are known, sorted."""

    def name(each: Binding[MetricsTerms]) -> str:
        return each.offer.terms.job or each.server.component

    return {job: tuple(own) for job, own in groupby(sorted(metrics, key=name), key=name)}


def _job(name: str, own: Metrics, keys: Mapping[str, str]) -> dict[str, Any]:
    terms = own[0].offer.terms
    often = terms.records or any(each.for_s < SELDOM_S for each in terms.alerts)
    return {
        "job_name": name,
        "scheme": "https",
        "metrics_path": terms.path,
        "tls_config": {"ca_file": keys["ca_file"]} if terms.to_all else keys,
        **({"scrape_interval": f"{OFTEN_S}s", "scrape_timeout": "3s"} if often else {}),
        "static_configs": [
            {"targets": [f"{each.host.name}:{each.offer.port}"], "labels": {"host": each.host.name}} for each in own
        ],
    }


def rules(metrics: Metrics, runbook_url: str) -> dict[str, Any]:
    """Return the rules of all engines that have some. ``runbook_url``: the page that alerts link to, or ""."""
    rule = partial(_rule, runbook_url=runbook_url)
    groups: list[dict[str, Any]] = []
    for name, own in _jobs(metrics).items():
        terms = own[0].offer.terms
        swift = [each for each in terms.alerts if each.for_s < SELDOM_S]
        records = [{"record": record, "expr": expression} for record, expression in terms.records.items()]
        if swift or records:
            at_once = [*records, *map(rule, swift)]
            groups.append({"name": f"{name} at once", "interval": f"{OFTEN_S}s", "rules": at_once})
        if slow := [each for each in terms.alerts if each not in swift]:
            groups.append({"name": name, "rules": list(map(rule, slow))})
    return {"groups": groups}


def _rule(alert: Alert, runbook_url: str) -> dict[str, Any]:
    link = {"runbook_url": f"{runbook_url}#{alert.topic}"} if runbook_url else {}
    runbook = {"runbook": f"holdfast runbook {alert.topic}", **link} if alert.topic else {}
    return {
        "alert": alert.name,
        "expr": alert.when,
        "for": f"{alert.for_s}s",
        "labels": {"severity": "critical" if alert.urgent else "warning", "follows": str(alert.follows).lower()},
        "annotations": {"what": alert.what, "remedy": alert.remedy, **runbook},
    }
