"""The application's probes: its health path, its home page and its workers."""

from collections.abc import Callable, Iterator
from functools import partial

from holdfast.components.app.readings import read_health, read_page, read_single_workers, read_worker_states
from holdfast.components.app.spec import DEFAULT_HEALTH_PATH, AppOptions, app_unit, health_check_host, port_of
from holdfast.components.app.workers import (
    guard_program,
    guard_settings_path,
    guard_unit_name,
    list_single_workers_and_jobs,
    per_host_workers,
)
from holdfast.model.component import Context
from holdfast.model.probes import LOCAL_REQUEST_TIMEOUT_S, Probe, Reading, command, http_request
from holdfast.model.spec import Layer


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probes of the health path (the URL path that the option ``health`` names), the workers and the jobs.

    In a PHP site the default health path runs none of the site's code, so the site's home page is probed too.
    """
    options = AppOptions.of(context.layer)
    health = _http_probe(context, "health", options.health, read_health)
    pages = (
        (_http_probe(context, "page", f"{options.path}/", read_page),)
        if options.php and options.health == DEFAULT_HEALTH_PATH
        else ()
    )
    return (health, *pages, *_worker_probes(context.layer))


def _http_probe(context: Context, probe_name: str, path: str, reader: Callable[..., Reading]) -> Probe:
    """Return a probe that sends the request that an edge host would send for an HTTPS visitor."""
    host_header = health_check_host(context.spec, context.layer, context.host)
    headers = {"Host": host_header, "X-Forwarded-Proto": "https"}
    url = f"http://{context.host.address}:{port_of(context.layer)}{path}"
    read = partial(reader, host_header=host_header, path=path)
    request = http_request(url, headers=headers)
    return Probe(probe_name, request, read, (app_unit(context.layer),), LOCAL_REQUEST_TIMEOUT_S)


def _worker_probes(layer: Layer) -> Iterator[Probe]:
    """Yield the probes of workers and jobs, if there are any."""
    if units := tuple(per_host_workers(layer)):
        argv = ("systemctl", "show", "--property=Id,ActiveState,SubState,NRestarts,ExecMainStatus", *units)
        yield Probe("workers", command(*argv), read_worker_states, units=units)
    if any(list_single_workers_and_jobs(layer)):
        argv = (guard_program(layer), guard_settings_path(layer), "status")
        yield Probe("single", command(*argv), read_single_workers, units=(guard_unit_name(layer),))
