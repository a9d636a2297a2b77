"""Whether the application answers its health path."""

from collections.abc import Callable, Iterator
from functools import partial

from holdfast.components.app.readings import read_health, read_page, read_single, read_workers
from holdfast.components.app.spec import HEALTH, AppOptions, asked_as, port_of, unit
from holdfast.components.app.workers import everywhere, guard, guard_program, settings_file, single
from holdfast.model.component import Context
from holdfast.model.probes import REQUEST_S, Probe, Reading
from holdfast.model.spec import Layer


def probes(context: Context) -> tuple[Probe, ...]:
    """Ask the health path. Where PHP itself answers that, the first page, too: a release may have broken it."""
    options = AppOptions.of(context.layer)
    health = _request(context, "health", options.health, read_health)
    pages = (
        (_request(context, "page", f"{options.path}/", read_page),)
        if options.php and options.health == HEALTH
        else ()
    )
    return (health, *pages, *_workers(context.layer))


def _request(context: Context, probe: str, path: str, reader: Callable[..., Reading]) -> Probe:
    """Return one request, as an edge host makes it for a visitor who came by HTTPS."""
    name = asked_as(context.spec, context.layer, context.host)
    visitor = ("--header", f"Host: {name}", "--header", "X-Forwarded-Proto: https")
    answer = ("--silent", "--show-error", "--write-out", "\n%{http_code} %{redirect_url}")
    url = f"http://{context.host.address}:{port_of(context.layer)}{path}"
    read = partial(reader, name=name, path=path)
    return Probe(probe, ("curl", *answer, *visitor, "--globoff", url), read, (unit(context.layer),), REQUEST_S)


def _workers(layer: Layer) -> Iterator[Probe]:
    """Yield the questions about programs beside the web server, if there are any."""
    if own := tuple(everywhere(layer)):
        asked = ("systemctl", "show", "--property=Id,ActiveState,SubState,NRestarts,ExecMainStatus", *own)
        yield Probe("workers", asked, read_workers, units=own)
    if any(single(layer)):
        asked = (guard_program(layer), settings_file(layer), "status")
        yield Probe("single", asked, read_single, units=(guard(layer),))
