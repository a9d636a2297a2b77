"""Send the metrics to outside services, and scrape the applications' own metrics."""

import json
from collections.abc import Iterable
from posixpath import dirname
from typing import Any

from holdfast.config.options.destinations import Destination, destination_files
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.monitoring import ScrapeRouteTerms
from holdfast.core.contract.parts import Directory, File, Package, Part, Secret, escape_marks, value_mark
from holdfast.engines.metrics.prometheus.readings import ACTIVE_TARGETS, ALL_TARGETS
from holdfast.engines.metrics.prometheus.rules import client_tls
from holdfast.engines.metrics.prometheus.spec import MetricsOptions

# Applications are untrusted. Their series get this prefix, or they could raise and silence the cluster's alerts.
PREFIX = "application_"
MAX_SERIES = 5000
# Prometheus keeps each series in memory for up to three hours, so it matters how many are new, too.
MAX_NEW_SERIES = 5 * MAX_SERIES


def export_parts(context: Context, folder: str) -> Iterable[Part]:
    """Yield the destinations' passwords and certificates, and the list of applications to scrape."""
    destinations = MetricsOptions.of(context.layer).remote_write
    if destinations:
        yield Package("ca-certificates")
    # Prometheus reads these files for every request.
    for option, path in destination_files("remote_write", destinations).items():
        secret = Secret(f"{context.layer.name}/{option.replace('.', '-')}", file=path)
        yield secret
        yield File.private(f"{folder}/{option}", value_mark(secret.name), "prometheus")
    targets = [
        {
            "targets": [f"{route.host.name}:{route.offer.port}"],
            "labels": {
                "job": f"app:{route.offer.layer}",
                "host": route.host.name,
                "__metrics_path__": route.offer.terms.path,
            },
        }
        for route in context.bindings_of(ScrapeRouteTerms)
    ]
    if targets:
        # Prometheus can watch only a folder that exists.
        yield Directory(dirname(ACTIVE_TARGETS))
        yield File(ALL_TARGETS, json.dumps(targets, indent=1) + "\n")


def add_exports(settings: dict[str, Any], context: Context, folder: str) -> dict[str, Any]:
    """Return the server's ``settings`` with its destinations, and with the job that scrapes applications."""
    settings = dict(settings)
    if destinations := sorted(MetricsOptions.of(context.layer).remote_write.items()):
        settings["remote_write"] = [_remote_write(context, folder, *entry) for entry in destinations]
    if context.bindings_of(ScrapeRouteTerms):
        settings["scrape_configs"] = [*settings["scrape_configs"], _application_job(f"{folder}/tls")]
    return settings


def _remote_write(context: Context, folder: str, name: str, destination: Destination) -> dict[str, Any]:
    files = f"{folder}/remote_write.{name}"
    login = {"username": escape_marks(destination.user), "password_file": f"{files}.password"}
    cluster = "-".join(filter(None, (context.spec.name, context.host.site)))
    return {
        "name": name,
        "url": destination.url,
        **({"basic_auth": login} if destination.user else {}),
        **({"tls_config": {"ca_file": f"{files}.ca"}} if destination.ca else {}),
        **({"headers": {"X-Scope-OrgID": destination.tenant}} if destination.tenant else {}),
        # A login page would answer 200.
        "follow_redirects": False,
        # Unsent samples wait on disk. Few shards bound the memory and the load of catching up.
        "queue_config": {"max_shards": 4, "retry_on_http_429": True},
        "write_relabel_configs": [
            # Both servers send everything; Mimir keeps one copy by these two labels. As `external_labels` they
            # would be on alerts too, and each alert would be sent twice.
            {"target_label": "cluster", "replacement": cluster},
            {"target_label": "__replica__", "replacement": context.host.name},
            # Existing dashboards expect the names that the application gave.
            {"source_labels": ["__name__"], "regex": f"{PREFIX}(.+)", "target_label": "__name__"},
        ],
    }


def _application_job(tls_folder: str) -> dict[str, Any]:
    return {
        "job_name": "own metrics of applications",
        "scheme": "https",
        "tls_config": client_tls(tls_folder),
        "file_sd_configs": [{"files": [ACTIVE_TARGETS]}],
        "scrape_interval": "30s",
        # A redirect could lead the scraper, with its certificate, to any service of the cluster.
        "follow_redirects": False,
        "honor_timestamps": False,
        "body_size_limit": "5MB",
        "sample_limit": MAX_SERIES,
        "label_limit": 30,
        "label_name_length_limit": 100,
        "label_value_length_limit": 300,
        "metric_relabel_configs": [
            # Prometheus writes these itself, and a destination would get both.
            {"source_labels": ["__name__"], "regex": "up|scrape_.+", "action": "drop"},
            {"source_labels": ["__name__"], "target_label": "__name__", "replacement": f"{PREFIX}$1"},
        ],
    }


def problems_query(host: str) -> str:
    """Return the PromQL that gives a series for each problem of the server on ``host``; see `read_exports`."""
    sent = f'prometheus_remote_storage_queue_highest_sent_timestamp_seconds{{host="{host}"}}'
    expressions = {
        # The time is 0 until a new server has sent its first samples.
        "behind": f"{sent} < time() - 120 and {sent} offset 1m",
        "refused": f'increase(prometheus_remote_storage_samples_failed_total{{host="{host}"}}[5m]) > 0',
        # With `single`, only one host answers.
        "failing": 'max by (job) (max_over_time(up{job=~"app:.+"}[2m]) and up offset 1m) == 0',
        "paused": f'max by (job) (sum_over_time(scrape_series_added{{job=~"app:.+"}}[3h])) > {MAX_NEW_SERIES}',
    }
    return " or ".join(f'label_replace({text}, "problem", "{name}", "", "")' for name, text in expressions.items())
