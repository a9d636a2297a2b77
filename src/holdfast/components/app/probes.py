"""The application's probes: its health path, its home page and its workers."""

from collections.abc import Callable, Iterator
from functools import partial

from holdfast.components.app.readings import read_health, read_page, read_single_workers, read_worker_states
from holdfast.components.app.spec import DEFAULT_HEALTH_PATH, AppOptions, app_unit, health_check_host, port_of
from holdfast.components.app.workers import guard_command, guard_unit_name, workers_by_unit
from holdfast.model.component import Context
from holdfast.model.probes import LOCAL_REQUEST_TIMEOUT_S, Probe, Reading, command, http_request
from holdfast.model.spec import Layer


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probes of the health path (the URL path that the option ``health`` names), the workers and the jobs.

    In a PHP site the default health path runs none of the site's code, so the site's home page is probed too.
    """
    options = AppOptions.of(context.layer)
    http_probes = [_http_probe(context, "health", options.health, read_health)]
    if options.php and options.health == DEFAULT_HEALTH_PATH:
        http_probes.append(_http_probe(context, "page", f"{options.path}/", read_page))
    return (*http_probes, *_worker_probes(context.layer))


def _http_probe(context: Context, probe_name: str, path: str, reader: Callable[..., Reading]) -> Probe:
    """Return a probe that imitates an edge host forwarding a visitor's HTTPS request."""
    host_header = health_check_host(context.spec, context.layer, context.host)
    headers = {"Host": host_header, "X-Forwarded-Proto": "https"}
    url = f"http://{context.host.address}:{port_of(context.layer)}{path}"
    read = partial(reader, host_header=host_header, path=path)
    request = http_request(url, headers=headers)
    return Probe(probe_name, request, read, (app_unit(context.layer),), LOCAL_REQUEST_TIMEOUT_S)


def _worker_probes(layer: Layer) -> Iterator[Probe]:
    """Yield the probes of workers and jobs, if there are any."""
    if units := tuple(workers_by_unit(layer, single=False)):
        argv = ("systemctl", "show", "--property=Id,ActiveState,SubState,NRestarts,ExecMainStatus", *units)
        yield Probe("workers", command(*argv), read_worker_states, units=units)
    if AppOptions.of(layer).needs_dcs:
        status_command = command(*guard_command(layer), "status")
        yield Probe("single", status_command, read_single_workers, units=(guard_unit_name(layer),))
