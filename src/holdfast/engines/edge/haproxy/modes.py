"""The files and units with which the edge hosts, where visitors connect, put each application into a *mode*.

- open: requests reach the application.
- closed: visitors see a placeholder page, because the application's data has not been imported yet.
- maintenance: visitors see the operator's maintenance page.
- forward: requests go to the old site, from which a live import is copying the data.
- hold: requests wait, during the cutover of a live import.
"""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from urllib.parse import urlsplit

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.live_import import hooks_folder, opened_file
from holdfast.core.contract.hooks.modes import MAINTENANCE_PROGRAM
from holdfast.core.contract.kinds import HttpTerms
from holdfast.core.contract.parts import Directory, Effect, File, Package, Part, running_unit, value_mark
from holdfast.core.contract.programs import launcher_file
from holdfast.core.contract.templates import render

# Edge hosts tell each other which applications are in maintenance. They use this port, and certificates of this name.
PORT, TLS_IDENTITY = 7909, "modes"
FOLDER, STATE_DIR = "/etc/holdfast/modes", "/var/lib/holdfast-modes"
SETTINGS = f"{FOLDER}/settings.json"
# The mode files are inside HAProxy's chroot, where it sees them at `CHROOT_MODES_DIR`.
MODES_DIR, CHROOT_MODES_DIR = "/var/lib/haproxy/modes", "/modes"
START_UNIT, SPREAD_UNIT, PEERS_UNIT = "edge-modes.service", "edge-modes-spread.service", "edge-modes-peers"
# How long a request may wait in the mode "hold". HAProxy does not read the request's body meanwhile, so the proxy in
# front of it must have a longer send timeout.
HOLD_S = 60


@dataclass(frozen=True, slots=True)
class OldSite:
    """The site to which an application's visitors are forwarded. ``endpoint`` is ADDRESS:PORT."""

    endpoint: str
    has_tls: bool
    is_verified: bool


def old_sites(context: Context) -> dict[str, OldSite]:
    """Return the old site of each application that has a live import."""
    sites = {}
    for name, live_import in sorted(context.spec.live_imports.items()):
        url = urlsplit(live_import.site_url)
        has_tls = url.scheme == "https"
        endpoint = url.netloc if url.port else f"{url.netloc}:{443 if has_tls else 80}"
        sites[name] = OldSite(endpoint, has_tls, live_import.verifies_site)
    return sites


def mode_parts(context: Context) -> Iterator[Part]:
    """Yield the parts of an edge host. They must come before HAProxy's unit."""
    identity = f"pki/{TLS_IDENTITY}/{context.host.name}"
    yield Package("python3")
    yield from (Directory(FOLDER, mode=0o700), Directory(STATE_DIR, mode=0o700), Directory(MODES_DIR))
    yield File(f"{FOLDER}/ca.crt", value_mark(f"pki/ca/{TLS_IDENTITY}.crt"))
    yield File(f"{FOLDER}/host.crt", value_mark(f"{identity}.crt"))
    yield File.private(f"{FOLDER}/host.key", value_mark(f"{identity}.key"), "root")
    yield File(SETTINGS, json.dumps(make_settings(context), indent=1) + "\n", unit=START_UNIT, effect=Effect.RESTART)
    yield launcher_file(MAINTENANCE_PROGRAM, "haproxy maintenance", SETTINGS)
    for name in sorted(context.spec.live_imports):
        yield Package("ca-certificates")
        yield launcher_file(f"{hooks_folder(name)}/edge", "haproxy modes", SETTINGS, name)

    def render_service(verb: str) -> str:
        writable = (STATE_DIR, MODES_DIR)
        return render(__package__, "modes.service.j2", program=MAINTENANCE_PROGRAM, verb=verb, writable=writable)

    yield File(f"/etc/systemd/system/{SPREAD_UNIT}", render_service("spread"))
    yield File(f"/etc/systemd/system/{PEERS_UNIT}@.service", render_service("answer"))
    socket_text = render(__package__, "modes.socket.j2", address=context.host.address, port=PORT)
    yield from running_unit(f"{PEERS_UNIT}.socket", socket_text)
    yield from running_unit(START_UNIT, render_service("start"))


def make_settings(context: Context) -> dict[str, object]:
    """Return the JSON form of `ModeSettings` in `service/modes.py`."""
    spec = context.spec
    awaits_import = {app.server.component: app.offer.terms.awaits_import for app in context.bindings_of(HttpTerms)}
    opened_files = {name: opened_file(live_import) for name, live_import in spec.live_imports.items()}
    other_site_edges = spec.other_site.hosts_of("edge") if spec.other_site else ()
    edges = (*spec.hosts_of("edge"), *other_site_edges)
    return {
        "applications": {
            name: {"awaits_import": awaits_import[name], "opened_file": opened_files.get(name, "")}
            for name in sorted(awaits_import)
        },
        "state_dir": STATE_DIR,
        "modes_dir": MODES_DIR,
        "holds_dir": "/run/holdfast-edge/held",
        "admin_socket": "/run/haproxy/admin.sock",
        "peers": {name: spec.host(name).address for name in edges if name != context.host.name},
        "port": PORT,
        "tls_dir": FOLDER,
        "spread_unit": SPREAD_UNIT if len(edges) > 1 else "",
    }
