"""The Prometheus server's configuration: scrape targets, and recording and alerting rules."""

from collections.abc import Mapping
from functools import partial
from typing import Any

from holdfast.common.grouping import group_by_key
from holdfast.core.contract.context import Binding
from holdfast.core.contract.hooks.alerts import Alert
from holdfast.core.contract.hooks.monitoring import MetricsTerms
from holdfast.core.contract.kinds import AlertsTerms

# An alert is *fast* if its ``for_s`` is shorter than the default interval. Jobs with fast alerts or recording rules
# are scraped and evaluated at the fast interval, so that a dead host is reported within half a minute.
FAST_INTERVAL_S, DEFAULT_INTERVAL_S = 5, 15

# Each binding is one exporter. Its ``offer.terms`` hold the job's name, its alerts and its recording rules.
ScrapeTargets = tuple[Binding[MetricsTerms], ...]


def configuration(
    scrape_targets: ScrapeTargets, alertmanagers: tuple[Binding[AlertsTerms], ...], rules_path: str, tls_folder: str
) -> dict[str, Any]:
    """Return the server's configuration."""
    tls_config = client_tls(tls_folder)
    targets = [f"{binding.host.name}:{binding.offer.port}" for binding in alertmanagers]
    return {
        "global": {"scrape_interval": f"{DEFAULT_INTERVAL_S}s", "evaluation_interval": f"{DEFAULT_INTERVAL_S}s"},
        "rule_files": [rules_path],
        "alerting": {
            "alertmanagers": [{"scheme": "https", "tls_config": tls_config, "static_configs": [{"targets": targets}]}]
        },
        "scrape_configs": [
            _scrape_config(name, bindings, tls_config) for name, bindings in _group_by_job(scrape_targets).items()
        ],
    }


def client_tls(tls_folder: str) -> dict[str, str]:
    """Return the `tls_config` with which the server connects to the cluster's members."""
    return {
        "ca_file": f"{tls_folder}/ca.crt",
        "cert_file": f"{tls_folder}/client.crt",
        "key_file": f"{tls_folder}/client.key",
    }


def _group_by_job(scrape_targets: ScrapeTargets) -> dict[str, ScrapeTargets]:
    """Group the scrape targets by job name, in sorted order."""
    # A target that names no job is grouped under the name of its component.
    jobs = group_by_key((binding.offer.terms.job or binding.server.component, binding) for binding in scrape_targets)
    return {job: tuple(jobs[job]) for job in sorted(jobs)}


def _scrape_config(name: str, bindings: ScrapeTargets, tls_config: Mapping[str, str]) -> dict[str, Any]:
    terms = bindings[0].offer.terms
    is_fast = terms.records or any(alert.for_s < DEFAULT_INTERVAL_S for alert in terms.alerts)
    return {
        "job_name": name,
        "scheme": "https",
        "metrics_path": terms.path,
        "tls_config": {"ca_file": tls_config["ca_file"]} if terms.no_client_certificate else tls_config,
        **({"scrape_interval": f"{FAST_INTERVAL_S}s", "scrape_timeout": "3s"} if is_fast else {}),
        "static_configs": [
            {"targets": [f"{binding.host.name}:{binding.offer.port}"], "labels": {"host": binding.host.name}}
            for binding in bindings
        ],
    }


def rules(scrape_targets: ScrapeTargets, runbook_url: str, console_url: str) -> dict[str, Any]:
    """Return the rule groups of all engines. Alerts link to the two URLs, unless those are ""."""
    build_rule = partial(_alert_rule, runbook_url=runbook_url, console_url=console_url)
    groups: list[dict[str, Any]] = []
    for name, bindings in _group_by_job(scrape_targets).items():
        terms = bindings[0].offer.terms
        fast_alerts = [alert for alert in terms.alerts if alert.for_s < DEFAULT_INTERVAL_S]
        records = [{"record": record, "expr": expression} for record, expression in terms.records.items()]
        if fast_alerts or records:
            fast_rules = [*records, *map(build_rule, fast_alerts)]
            groups.append({"name": f"{name} at once", "interval": f"{FAST_INTERVAL_S}s", "rules": fast_rules})
        if slow_alerts := [alert for alert in terms.alerts if alert not in fast_alerts]:
            groups.append({"name": name, "rules": list(map(build_rule, slow_alerts))})
    return {"groups": groups}


def _alert_rule(alert: Alert, runbook_url: str, console_url: str) -> dict[str, Any]:
    link = {"runbook_url": f"{runbook_url}#{alert.topic}"} if runbook_url else {}
    runbook = {"runbook": f"holdfast runbook {alert.topic}", **link} if alert.topic else {}
    page = {"console_url": f"{console_url}#/app/{{{{ $labels.application }}}}"} if console_url else {}
    cause = {"cause": alert.cause, **page} if alert.cause else {}
    # Services that read Alertmanager's JSON, such as ntfy, show only these two.
    sentences = filter(None, (alert.cause, f"What to do: {alert.remedy}."))
    usual = {"summary": alert.message, "description": ". ".join(sentences)}
    return {
        "alert": alert.name,
        "expr": alert.expression,
        "for": f"{alert.for_s}s",
        **({"keep_firing_for": f"{alert.keep_s}s"} if alert.keep_s else {}),
        "labels": {
            "severity": "critical" if alert.urgent else "warning",
            # Alertmanager inhibits the alerts with follows="true" after a host has died; see `routes.py`.
            "follows": str(alert.muted_by_dead_host).lower(),
        },
        "annotations": {"what": alert.message, "remedy": alert.remedy, **cause, **runbook, **usual},
    }
