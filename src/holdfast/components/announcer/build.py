"""The program on one edge host, and the units that start it."""

import json

from holdfast.model.announce import HOLDER_FILE, Announce
from holdfast.model.component import Context, Declaration, Need
from holdfast.model.parts import Effect, File, Package, Part, Secret, literal, running_unit, value
from holdfast.model.programs import LIBRARY
from holdfast.model.site_state import IN_CHARGE
from holdfast.model.spec import Host, Layer, Spec
from holdfast.model.templates import program, render

PROGRAM = f"{LIBRARY}/announce.py"
SETTINGS, KEY = "/etc/holdfast/announce.json", "/etc/holdfast/announce.key"
STATE = "/run/holdfast-announce"
ANNOUNCE, DRY_RUN = "holdfast-announce", "holdfast-announce-dry-run"
SECRET = "edge/announce"  # noqa: S105


def place(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return every edge host, if the file says how to announce."""
    return layer.hosts if spec.entry.announce else ()


def declare(_spec: Spec, _layer: Layer, _host: Host) -> Declaration:
    """It starts after the edge, so that the first apply leads nobody to a closed port."""
    return Declaration(needs=(Need("entry", flow=False),))


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one edge host."""
    announce = context.spec.entry.announce
    assert announce is not None
    packages = ("python3", "iproute2", *announce.packages, *(("bind9-dnsutils",) if announce.dns else ()))
    return (
        *map(Package, dict.fromkeys(packages)),
        *((Secret(SECRET, file=announce.key),) if announce.key else ()),
        File(PROGRAM, program(__package__, "announce")),
        _tried(KEY, value(SECRET) if announce.key else "", sensitive=True),
        _tried(SETTINGS, literal(json.dumps(settings(context, announce), indent=2) + "\n")),
        _service(ANNOUNCE, "announce"),
        _service(DRY_RUN, "dry-run"),
        *running_unit(f"{ANNOUNCE}.path", render(__package__, "announce.path.j2", files=(HOLDER_FILE, IN_CHARGE))),
        *running_unit(f"{ANNOUNCE}.timer", render(__package__, "announce.timer.j2", every="30s")),
        *running_unit(f"{DRY_RUN}.timer", render(__package__, "announce.timer.j2", every="1d")),
    )


def settings(context: Context, announce: Announce) -> dict[str, object]:
    """Return the fields of the program's `Settings`."""
    vip = context.spec.entry.vip
    return {
        "state": STATE,
        "key": KEY,
        "site": context.host.site,
        "in_charge": IN_CHARGE if context.host.site else "",
        "host": context.host.name,
        "addresses": [vip] if vip else [host.address for host in context.peers],
        "contested": bool(announce.command) and len(context.peers) > 1,
        "command": announce.command or "",
        "dry_run": announce.dry_run or "",
        "dns": announce.dns or "",
        "names": context.spec.domains,
    }


def _tried(path: str, content: str, sensitive: bool = False) -> File:
    """Return a file whose change is followed by a dry run."""
    return File(path, content, mode=0o600, unit=f"{DRY_RUN}.timer", effect=Effect.RESTART, sensitive=sensitive)


def _service(name: str, verb: str) -> File:
    text = render(__package__, "announce.service.j2", program=PROGRAM, verb=verb, settings=SETTINGS)
    return File(f"/etc/systemd/system/{name}.service", text)
