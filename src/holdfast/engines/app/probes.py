"""The application's probes: its health path, its home page and its workers."""

import posixpath
from collections.abc import Callable, Iterator
from functools import partial

from holdfast.config.spec import Layer
from holdfast.core.contract.context import Context
from holdfast.core.contract.guards import list_guards
from holdfast.core.contract.hooks.inspection import Inspection, Stage
from holdfast.core.contract.hooks.running_work import SHOWN_FOR_S
from holdfast.core.contract.hooks.site_state import IN_CHARGE
from holdfast.core.contract.probes import (
    LOCAL_REQUEST_TIMEOUT_S,
    Call,
    Probe,
    Reading,
    call_of,
    command,
    host_state,
    http_request,
)
from holdfast.core.contract.services import ANY_ANSWER_PATH, TCP_HEALTH
from holdfast.engines.app.clients import client_logins
from holdfast.engines.app.inspection import read_answers, read_application, read_progress, read_workers
from holdfast.engines.app.php import SOCKET_DIR
from holdfast.engines.app.readings import (
    read_connection,
    read_health,
    read_image_age,
    read_instance,
    read_interruptions,
    read_page,
    read_single_workers,
    read_sqlite_report,
    read_stray_report,
    read_worker_states,
)
from holdfast.engines.app.shared_folders import sqlite_report
from holdfast.engines.app.spec import (
    DEFAULT_HEALTH_PATH,
    AppOptions,
    app_data_dir,
    app_name,
    app_unit,
    cache_layers_by_variable,
    current_release,
    environment_file,
    health_check_host,
    port_of,
    web_unit,
)
from holdfast.engines.app.stray_data import stray_report
from holdfast.engines.app.workers import guard_command, guard_unit_name, workers_by_unit

# The probe of a single instance also queries etcd, which may take two seconds while one of etcd's hosts is down.
INSTANCE_TIMEOUT_S = LOCAL_REQUEST_TIMEOUT_S + 3
# The probe of the workers' progress waits for each store, and then may sample their processes.
PROGRESS_TIMEOUT_S = 8.0


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probes of the health path (the URL path that the option ``health`` names), the workers and the jobs.

    In a PHP site the default health path runs none of the site's code, so the site's home page is probed too.
    """
    options = AppOptions.of(context.layer)
    if options.health != TCP_HEALTH:
        web_probes = [_http_probe(context, "health", options.health, read_health)]
    elif options.speaks_http:
        web_probes = [_http_probe(context, "health", ANY_ANSWER_PATH, partial(read_health, any_status=True))]
    else:
        web_probes = [_tcp_probe(context)]
    if options.php and options.health == DEFAULT_HEALTH_PATH:
        web_probes.append(_http_probe(context, "page", f"{options.path}/", read_page))
    arguments = {"application": context.layer.name, "shown_for_s": SHOWN_FOR_S}
    collect_notes = Call("holdfast.host.interruptions:collect", arguments)
    reports = (*_sqlite_probes(context), Probe("interruptions", collect_notes, read_interruptions))
    reports += (Probe("stray", host_state(documents={"stray": stray_report(context.layer)}), read_stray_report),)
    if options.image:
        collect_dates = Call(f"{__package__}.service.image_age:collect", {"image": current_release(context.layer)})
        reports += (Probe("image", collect_dates, read_image_age),)
    if options.workers and client_logins(context):
        services = _name_services(context)
        read = partial(read_progress, application=context.layer.name, host=context.host.name, services=services)
        reports += (
            Probe("progress", _collect_workers(context, is_thorough=False), read, timeout_s=PROGRESS_TIMEOUT_S),
        )
    if options.single:
        return (_instance_probe(context, web_probes[-1]), *reports)
    return (*web_probes, *_worker_probes(context.layer), *reports)


def _sqlite_probes(context: Context) -> Iterator[Probe]:
    """Yield the probe that reports SQLite databases in shared folders.

    A systemd timer searches the folders. The probe reads only the result, because access to a folder may hang.
    """
    if report := sqlite_report(context.spec, context.layer):
        yield Probe("volumes", host_state(texts={"sqlite": report}), read_sqlite_report)


def _tcp_probe(context: Context) -> Probe:
    target = {"address": context.host.address, "port": port_of(context.layer)}
    connect = Call("holdfast.host.collectors:connect_tcp", target)
    return Probe("port", connect, read_connection, (app_unit(context.layer),), LOCAL_REQUEST_TIMEOUT_S)


def _http_probe(context: Context, probe_name: str, path: str, reader: Callable[..., Reading]) -> Probe:
    """Return a probe that imitates an edge host forwarding a visitor's HTTPS request."""
    host_header = health_check_host(context.spec, context.layer, context.host)
    headers = {"Host": host_header, "X-Forwarded-Proto": "https"}
    url = f"http://{context.host.address}:{port_of(context.layer)}{path}"
    read = partial(reader, host_header=host_header, path=path)
    request = http_request(url, headers=headers)
    return Probe(probe_name, request, read, (app_unit(context.layer),), LOCAL_REQUEST_TIMEOUT_S)


def _instance_probe(context: Context, web_probe: Probe) -> Probe:
    """Return the probe of an application with the option ``single``, which runs on one host at a time.

    The probe finds out which host runs the application, and also runs ``web_probe`` on that host. Two separate probes
    would run at different moments, and their combined answers could make a starting application look healthy.
    """
    layer = context.layer
    _, settings_file = guard_command(layer)
    _, _, collector_name = web_probe.collect.function.partition(":")
    options = {
        "settings_file": settings_file,
        "gate_file": IN_CHARGE if context.spec.sites else "",
        "collector": collector_name,
        "options": web_probe.collect.options,
    }
    collect = Call(f"{__package__}.service.single:collect_instance", options)
    units = (web_unit(layer), app_unit(layer), guard_unit_name(layer))
    # The reader of an HTTP probe is a `partial`, whose arguments `read_instance` needs too.
    reader_arguments = getattr(web_probe.read, "keywords", {})
    read = partial(read_instance, web_probe=web_probe.name, **reader_arguments)
    return Probe("instance", collect, read, units, INSTANCE_TIMEOUT_S)


def _worker_probes(layer: Layer) -> Iterator[Probe]:
    """Yield the probes of workers and jobs, if there are any."""
    if units := tuple(workers_by_unit(layer, single=False)):
        argv = ("systemctl", "show", "--property=Id,ActiveState,SubState,NRestarts,ExecMainStatus", *units)
        yield Probe("workers", command(*argv), read_worker_states, units=units)
    if AppOptions.of(layer).needs_dcs:
        status_command = command(*guard_command(layer), "status")
        yield Probe("single", status_command, read_single_workers, units=(guard_unit_name(layer),))


def inspections(context: Context) -> tuple[Inspection, ...]:
    """Return the inspections of the application's web server, whatever its runtime, its answers and its workers."""
    layer, options = context.layer, AppOptions.of(context.layer)
    subject = {"application": layer.name, "host": context.host.name}
    server = {
        "units": sorted({app_unit(layer), web_unit(layer)}),
        "port": port_of(layer),
        "php_socket": f"{SOCKET_DIR}/php.sock" if options.php else "",
    }
    root = posixpath.normpath(posixpath.join(current_release(layer), options.php or options.static))
    files = {"root": root, "unit": web_unit(layer), "user": app_name(layer)}
    site = {
        "urls": (),
        "home": f"https://{health_check_host(context.spec, layer, context.host)}{options.path}/",
        "domains": options.domains,
        "address": context.host.address,
        "port": port_of(layer),
        "files": files if options.php or options.static else None,
        "guards": list_guards(context.spec, options.metrics),
    }
    services = _name_services(context)
    calls = [
        (
            Call(f"{__package__}.service.inspection:collect", server),
            call_of(read_application, **subject, services=services),
        ),
        (Call(f"{__package__}.service.answers:collect", site), call_of(read_answers, **subject)),
    ]
    if options.workers or options.schedule:
        calls.append(
            (
                _collect_workers(context, is_thorough=True),
                call_of(read_workers, host=context.host.name, services=services),
            )
        )
    return tuple(Inspection(Stage.APPLICATION, collect, read) for collect, read in calls)


def _name_services(context: Context) -> dict[str, str]:
    """Return the name of each of the cluster's services that the application uses, by its ADDRESS:PORT."""
    return {
        f"{address}:{port}": binding.offer.layer or binding.need.layer or binding.offer.kind
        for binding in context.bindings
        for address in ("127.0.0.1", binding.host.address)
        for port in binding.offer.ports
    }


def _collect_workers(context: Context, is_thorough: bool) -> Call:
    layer = context.layer
    units = [*workers_by_unit(layer, single=False), *workers_by_unit(layer, single=True)]
    jobs = [f"{app_name(layer)}-job-{name}.service" for name in AppOptions.of(layer).schedule]
    # A cache may have two variables.
    variables = {cache: name for name, cache in cache_layers_by_variable(context.spec, layer).items()}
    database = None
    if units and (login := client_logins(context).get("database")):
        # The application controls the answers, so the client has only the application's rights.
        as_user = ("setpriv", f"--reuid={app_name(layer)}", f"--regid={app_name(layer)}", "--clear-groups")
        database = {"argv": (*as_user, *login.argv), "password_variable": login.client.password_variable}
    options = {
        "units": units + jobs if is_thorough else units,
        "environment_file": environment_file(layer),
        "variables": sorted(variables.values()) if units else [],
        "database": database,
        "is_thorough": is_thorough,
    }
    return Call(f"{__package__}.service.workers:collect", options)


def log_files(context: Context) -> tuple[str, ...]:
    """Return glob patterns for the log files that frameworks write in the application's data folder."""
    return tuple(f"{app_data_dir(context.layer)}/{'*/' * depth}*[._]log" for depth in range(4))
