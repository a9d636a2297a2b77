"""The files and systemd units of the announcer, which tells a provider or name server where to send visitors."""

import json

from holdfast.config.options.announce import ALONE_FILE, HOLDER_FILE, Announce
from holdfast.config.spec import Host, Layer, Spec
from holdfast.core.contract.context import Context, Declaration, Need
from holdfast.core.contract.hooks.site_state import IN_CHARGE
from holdfast.core.contract.parts import Effect, File, Package, Part, Secret, escape_marks, running_unit, value_mark
from holdfast.core.contract.programs import LIBRARY, launcher_file
from holdfast.core.contract.templates import render

PROGRAM = f"{LIBRARY}/announce"
SETTINGS_FILE, KEY_FILE = "/etc/holdfast/announce.json", "/etc/holdfast/announce.key"
STATE_DIR = "/run/holdfast-announce"
ANNOUNCE_UNIT, DRY_RUN_UNIT = "holdfast-announce", "holdfast-announce-dry-run"
TRIGGER_UNIT = "holdfast-announce-trigger.service"
KEY_SECRET_NAME = "edge/announce"  # noqa: S105


def place(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return all edge hosts if the cluster file configures ``announce``, else none."""
    return layer.hosts if spec.edge.announce else ()


def declare(_spec: Spec, _layer: Layer, _host: Host) -> Declaration:
    """Declare that the announcer starts after the edge proxy, which offers the service "entry".

    Otherwise the first apply would direct traffic to a port that is still closed.
    """
    return Declaration(needs=(Need("entry", connects=False),))


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one edge host."""
    announce = context.spec.edge.announce
    assert announce is not None
    packages = ["python3", "iproute2", *announce.packages]
    if announce.dns:
        packages.append("bind9-dnsutils")
    elif announce.provider:
        packages.append("ca-certificates")
    path_unit = render(__package__, "announce.path.j2", files=(HOLDER_FILE, IN_CHARGE), trigger=TRIGGER_UNIT)
    trigger_unit = render(__package__, "trigger.service.j2", service=f"{ANNOUNCE_UNIT}.service")
    return (
        *map(Package, dict.fromkeys(packages)),
        *((Secret(KEY_SECRET_NAME, file=announce.key),) if announce.key else ()),
        launcher_file(PROGRAM, "announcer announce"),
        _config_file(KEY_FILE, value_mark(KEY_SECRET_NAME) if announce.key else "", sensitive=True),
        _config_file(SETTINGS_FILE, escape_marks(json.dumps(make_settings(context, announce), indent=2) + "\n")),
        _service_file(ANNOUNCE_UNIT, "announce"),
        _service_file(DRY_RUN_UNIT, "dry-run"),
        File(f"/etc/systemd/system/{TRIGGER_UNIT}", trigger_unit),
        *running_unit(f"{ANNOUNCE_UNIT}.path", path_unit),
        *running_unit(
            f"{ANNOUNCE_UNIT}.timer", render(__package__, "announce.timer.j2", every=check_interval(announce))
        ),
        *running_unit(f"{DRY_RUN_UNIT}.timer", render(__package__, "announce.timer.j2", every="1d")),
    )


def check_interval(announce: Announce) -> str:
    """Return the time between checks that traffic is still directed to the host with the floating address.

    The user's own commands run less often than calls to a built-in provider, because the API behind those commands
    may allow only a few requests an hour.
    """
    if announce.provider:
        return "10s"
    return "60s" if announce.is_here else "30s"


def make_settings(context: Context, announce: Announce) -> dict[str, object]:
    """Return the JSON form of the program's `AnnouncerSettings`."""
    vip, other_site = context.spec.edge.vip, context.spec.other_site
    # Of two sites, normally only the active one (the site "in charge") directs traffic to itself. But if each site
    # has its own floating address at a provider, the standby site must keep its address routed too.
    has_address_per_site = other_site and announce.provider and other_site.edge.vip != vip
    only_in_charge = other_site and not has_address_per_site
    return {
        "state": STATE_DIR,
        "key": KEY_FILE,
        "site": context.host.site,
        "in_charge": IN_CHARGE if only_in_charge else "",
        "holder": HOLDER_FILE if not announce.dns and len(context.peers) > 1 else "",
        "alone": ALONE_FILE,
        "host": context.host.name,
        "addresses": [vip] if vip else [host.external_address for host in context.peers],
        "provider": announce.provider or "",
        "endpoint": announce.endpoint or "",
        "takes_s": announce.takes_s,
        "command": announce.command or "",
        "is_here": announce.is_here or "",
        "dry_run": announce.dry_run or "",
        "dns": announce.dns or "",
        "names": context.spec.domains,
    }


def _config_file(path: str, content: str, sensitive: bool = False) -> File:
    """Return a configuration file. Changing it restarts the dry-run timer, which triggers a dry run."""
    return File(path, content, mode=0o600, unit=f"{DRY_RUN_UNIT}.timer", effect=Effect.RESTART, sensitive=sensitive)


def _service_file(name: str, subcommand: str) -> File:
    text = render(__package__, "announce.service.j2", program=PROGRAM, verb=subcommand, settings=SETTINGS_FILE)
    return File(f"/etc/systemd/system/{name}.service", text)
