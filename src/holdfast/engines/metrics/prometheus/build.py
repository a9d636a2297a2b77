"""Install the metrics layer: an exporter on every host, and Prometheus and Alertmanager on two hosts."""

import json
from collections.abc import Iterable
from dataclasses import replace

from holdfast.config.spec import Host, Layer, Spec
from holdfast.core.contract.context import Context, Declaration, Need, Offer, Peer
from holdfast.core.contract.hooks.history import History
from holdfast.core.contract.hooks.monitoring import MetricsTerms, page_url, runbook_url
from holdfast.core.contract.kinds import AlertsTerms, MetricsStoreTerms
from holdfast.core.contract.parts import (
    Directory,
    Effect,
    File,
    Package,
    Part,
    Secret,
    Unit,
    systemd_drop_in,
    value_mark,
)
from holdfast.core.contract.templates import MANAGED_HEADER, render
from holdfast.engines.damaged_data import quarantine_setting
from holdfast.engines.metrics.prometheus import export, routes, rules
from holdfast.engines.metrics.prometheus.alerts import CHARTS, HOST_ALERTS, LIMITS, MONITORING_ALERTS
from holdfast.engines.metrics.prometheus.spec import MetricsOptions, mail_service_secrets, server_hosts, user_files

# *Server* means Prometheus itself. The *mesh* is the connection between the two Alertmanagers.
EXPORTER_PORT, SERVER_PORT, ALERTMANAGER_PORT, MESH_PORT = 9100, 9090, 9093, 9094
# Each host's part in the judgement of requests; see `requests.py`.
REQUESTS_PORT = 9095
EXPORTER_UNIT = "prometheus-node-exporter.service"
SERVER_UNIT = "prometheus.service"
ALERTMANAGER_UNIT = "prometheus-alertmanager.service"
FOLDER = "/etc/prometheus"
TLS = f"{FOLDER}/tls"
# A script that checks whether Prometheus can open a data block.
BLOCK_CHECK = "/usr/local/lib/holdfast/prometheus-block"
# The data folders of Debian's packages.
TSDB, ALERTMANAGER_DATA = "/var/lib/prometheus/metrics2", "/var/lib/prometheus/alertmanager"


def declare(spec: Spec, layer: Layer, host: Host) -> Declaration:
    """Declare that every host exports metrics.

    The two hosts that run Prometheus also scrape all exporters, and send alerts to both Alertmanagers.
    """
    exporter_offer = Offer(MetricsTerms(HOST_ALERTS, job="host", charts=CHARTS, limits=LIMITS), EXPORTER_PORT)
    judges = Peer(REQUESTS_PORT, "judgement of requests")
    if host.name not in server_hosts(spec, layer):
        return Declaration((exporter_offer,), peers=(judges,))
    return Declaration(
        offers=(
            exporter_offer,
            Offer(MetricsTerms(MONITORING_ALERTS, job="prometheus"), SERVER_PORT),
            Offer(MetricsTerms(job="alertmanager"), ALERTMANAGER_PORT),
            Offer(AlertsTerms(receiver=routes.OPERATORS_RECEIVER), ALERTMANAGER_PORT),
            Offer(MetricsStoreTerms(), SERVER_PORT),
        ),
        needs=(
            Need("metrics", starts_first=False),
            Need("alerts", starts_first=False),
            Need("scrape-route", starts_first=False, optional=True),
            Need("http", starts_first=False, optional=True, connects=False),
        ),
        peers=(Peer(MESH_PORT, "deduplication of alert notifications"), judges),
        identities=("metrics",),
    )


def build(context: Context) -> tuple[Part, ...]:
    """Return the packages, files and units of one host."""
    is_server = context.host.name in server_hosts(context.spec, context.layer)
    return (
        Package("prometheus-node-exporter"),
        Directory(FOLDER),
        Directory(TLS),
        *_certificate_parts(context.host.name, is_server),
        File(f"{FOLDER}/web.yml", render(__package__, "web.yml.j2", tls=TLS)),
        *_unit_files(EXPORTER_UNIT, _render_arguments(context, "exporter.j2", port=EXPORTER_PORT)),
        Unit(EXPORTER_UNIT),
        *((*_server_parts(context), *_alertmanager_parts(context)) if is_server else ()),
    )


def _certificate_parts(host: str, is_server: bool) -> Iterable[Part]:
    # The services reread these files for every connection, so a new certificate needs no restart.
    yield File(f"{TLS}/host.crt", value_mark(f"pki/host/{host}.crt"))
    yield _secret_file(f"{TLS}/host.key", f"pki/host/{host}.key")
    client_ca = File(f"{TLS}/clients.crt", value_mark("pki/ca/metrics.crt"))
    if not is_server:
        yield client_ca
        return
    # A new CA needs a restart of Alertmanager, which reads the CA for the mesh only at startup.
    yield replace(client_ca, unit=ALERTMANAGER_UNIT, effect=Effect.RESTART)
    yield File(f"{TLS}/ca.crt", value_mark("pki/ca.crt"))
    yield File(f"{TLS}/client.crt", value_mark(f"pki/metrics/{host}.crt"))
    yield _secret_file(f"{TLS}/client.key", f"pki/metrics/{host}.key")


def _secret_file(path: str, secret_name: str) -> File:
    return File.private(path, value_mark(secret_name), "prometheus")


def _render_arguments(context: Context, template: str, **variables: object) -> str:
    """Render the file with a service's command-line arguments."""
    return render(__package__, template, address=context.host.address, folder=FOLDER, **variables)


def _unit_files(name: str, arguments: str, pre_start: str = "") -> Iterable[Part]:
    """Yield the arguments file and the drop-in of a packaged unit. ``pre_start`` is its ``ExecStartPre`` line."""
    yield File(f"/etc/default/{name.removesuffix('.service')}", arguments, unit=name, effect=Effect.RESTART)
    yield systemd_drop_in(name, render(__package__, "service.j2", before=pre_start))


def _json_file(path: str, data: object, unit: str) -> File:
    """Return a YAML configuration file, written as JSON (a subset of YAML)."""
    text = json.dumps(data, indent=1, ensure_ascii=False)
    return File(path, f"{MANAGED_HEADER}{text}\n", unit=unit, effect=Effect.RELOAD)


def _server_parts(context: Context) -> Iterable[Part]:
    config_path, rules_path = f"{FOLDER}/prometheus.yml", f"{FOLDER}/rules.yml"
    scrape_targets, options = context.bindings_of(MetricsTerms), MetricsOptions.of(context.layer)
    settings = rules.configuration(scrape_targets, context.bindings_of(AlertsTerms), rules_path, TLS)
    yield Package("prometheus")
    yield from export.export_parts(context, FOLDER)
    yield _json_file(config_path, export.add_exports(settings, context, FOLDER), SERVER_UNIT)
    yield _json_file(
        rules_path,
        rules.rules(scrape_targets, runbook_url(context.spec, options), page_url(context.spec, options)),
        SERVER_UNIT,
    )
    arguments = _render_arguments(context, "server.j2", port=SERVER_PORT, keep=options.keep)
    yield File(BLOCK_CHECK, render(__package__, "block.sh.j2"), mode=0o755)
    # If the server cannot open its storage, damaged blocks are moved into quarantine. If all blocks are intact, the
    # damage must be in the newest data (wal and chunks_head), which is moved instead.
    error_pattern, newest_data = "opening storage failed", ("wal", "chunks_head")
    pre_start = quarantine_setting(SERVER_UNIT, "prometheus", TSDB, error_pattern, *newest_data, test=BLOCK_CHECK)
    yield from _unit_files(SERVER_UNIT, arguments, pre_start)
    yield Unit(SERVER_UNIT, verify=("promtool", "check", "config", config_path))


def _alertmanager_parts(context: Context) -> Iterable[Part]:
    config_path, template_path, layer = f"{FOLDER}/alertmanager.yml", f"{FOLDER}/words.tmpl", context.layer
    yield Package("prometheus-alertmanager")
    for option, path in user_files(layer).items():
        name = f"{layer.name}/{option.replace('.', '-')}"
        yield Secret(name, file=path)
        yield _secret_file(f"{FOLDER}/{option}", name)
    for option, secret in mail_service_secrets(context.spec, layer).items():
        yield secret
        yield _secret_file(f"{FOLDER}/service.{option}", secret.name)
    options = MetricsOptions.of(layer)
    text = render(__package__, "words.tmpl.j2", cluster=context.spec.name, page=page_url(context.spec, options))
    yield File(template_path, text, unit=ALERTMANAGER_UNIT, effect=Effect.RELOAD)
    routing = routes.configuration(options, FOLDER, template_path, context.host.address, context.spec.mail)
    yield _json_file(config_path, routing, ALERTMANAGER_UNIT)
    peers = [context.spec.host(name) for name in server_hosts(context.spec, layer) if name != context.host.name]
    arguments = _render_arguments(context, "alertmanager.j2", port=ALERTMANAGER_PORT, mesh=MESH_PORT, peers=peers)
    mesh_config = render(__package__, "mesh.yml.j2", tls=TLS)
    yield File(f"{FOLDER}/mesh.yml", mesh_config, unit=ALERTMANAGER_UNIT, effect=Effect.RESTART)
    # Alertmanager's error does not show whether the notification log or the silences are damaged, so both are moved
    # into quarantine. The other Alertmanager then sends its copy of both.
    error_pattern, state_files = "proto: |unexpected EOF|snapshot", ("nflog", "silences")
    pre_start = quarantine_setting(ALERTMANAGER_UNIT, "prometheus", ALERTMANAGER_DATA, error_pattern, *state_files)
    yield from _unit_files(ALERTMANAGER_UNIT, arguments, pre_start)
    yield Unit(ALERTMANAGER_UNIT, verify=("amtool", "check-config", config_path))


def data_folders(context: Context) -> tuple[str, ...]:
    """Return the data folder of the metrics, if this host stores them."""
    return (TSDB,) if context.host.name in server_hosts(context.spec, context.layer) else ()


def history(_context: Context) -> History:
    """Return the files that are copied when the metrics move to another host: the data blocks and the WAL.

    `chunks_head` is copied as an empty folder. The new server refills it from the WAL, as it would after a crash.
    """
    # The name of a block's folder is a ULID: 26 characters, of which the first is a digit.
    block_pattern = "[0-9]" + "?" * 25
    return History(
        folder=TSDB,
        user="prometheus",
        files=(block_pattern, f"{block_pattern}/**/*", "chunks_head", "wal", "wal/**/*"),
        live_files=("chunks_head/*", "wal/**/*"),
        unit=SERVER_UNIT,
    )
