"""Build the service that tells a host which of two sites is in charge.

The site *in charge* takes the writes, and a *term* is a numbered period in which one site is in charge. The *gate* is
a flag file that exists while the host's site is in charge. Applications run only while the gate is open, that is,
while the file exists.
"""

import json
from dataclasses import asdict

from holdfast.config.spec import Host, Layer, Spec
from holdfast.core.contract.context import Context, Declaration, Peer
from holdfast.core.contract.hooks.site_state import GATE_PROGRAM, IN_CHARGE, Term
from holdfast.core.contract.parts import Directory, Effect, File, Package, Part, User, running_unit, value_mark
from holdfast.core.contract.programs import LIBRARY, code_digest_file, launcher_file
from holdfast.core.contract.templates import render

NAME, CERTIFICATE_PURPOSE, PORT = "holdfast-site", "site", 8470
UNIT, FOLDER = f"{NAME}.service", f"/etc/{NAME}"
PROGRAM, SETTINGS_FILE = f"{LIBRARY}/site-tool", f"{FOLDER}/settings.json"
COMMAND = (PROGRAM, SETTINGS_FILE)
AS_SERVICE_USER = ("setpriv", f"--reuid={NAME}", f"--regid={NAME}", "--clear-groups")
# The folders that hold the term and the gate. They are deleted when the cluster no longer has two sites. Otherwise,
# if a second site were added later and terms started at 1 again, the old, higher term would override the new ones.
STATE_DIRS = (f"/var/lib/{NAME}", f"/run/{NAME}")
# The command that opens the gate. The service then leaves it open, unless the other site is in charge. The command
# does nothing on a host that is still being set up, where the gate's folder and the service's user may be missing.
_RUN_IF_GATE_CLOSED = f'[ -e {IN_CHARGE} ] || [ ! -d /run/{NAME} ] || "$@"'
OPEN_GATE = ("sh", "-c", _RUN_IF_GATE_CLOSED, "sh", *AS_SERVICE_USER, "touch", IN_CHARGE)


def place(spec: Spec, _layer: Layer) -> tuple[str, ...]:
    """Return every host that belongs to a site."""
    return tuple(host.name for host in spec.hosts if host.site)


def declare(_spec: Spec, _layer: Layer, _host: Host) -> Declaration:
    """Declare a member: every host connects to all others, at both sites."""
    return Declaration(
        peers=(Peer(PORT, "which site is in charge", between_sites=True),), identities=(CERTIFICATE_PURPOSE,)
    )


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one host."""
    unit = render(__package__, "site.service.j2", name=NAME, command=COMMAND)
    identity_name = f"pki/{CERTIFICATE_PURPOSE}/{context.host.name}"
    return (
        Package("python3"),
        User(NAME),
        Directory(FOLDER, group=NAME, mode=0o750),
        File(f"{FOLDER}/ca.crt", value_mark(f"pki/ca/{CERTIFICATE_PURPOSE}.crt")),
        File(f"{FOLDER}/host.crt", value_mark(f"{identity_name}.crt")),
        File(f"{FOLDER}/host.key", value_mark(f"{identity_name}.key"), group=NAME, mode=0o640, sensitive=True),
        launcher_file(PROGRAM, "sitekeeper"),
        code_digest_file(UNIT, "sitekeeper"),
        File(GATE_PROGRAM, render(__package__, "gate.sh.j2", in_charge=IN_CHARGE), mode=0o755),
        File(SETTINGS_FILE, _render_settings(context), unit=UNIT, effect=Effect.RESTART),
        *running_unit(UNIT, unit),
    )


def _render_settings(context: Context) -> str:
    spec = context.spec
    assert spec.other_site
    # `SitekeeperSettings` in `service/__main__.py` explains the keys.
    settings = {
        "host": context.host.name,
        "site": context.host.site,
        "sites": [site.name for site in spec.sites],
        "near": {host.name: host.address for host in spec.hosts},
        "far": {host.name: host.address for host in spec.other_site.hosts},
        "layers": list(replicated_layers(spec)),
        "port": PORT,
        "tls": FOLDER,
    }
    return json.dumps(settings, indent=1) + "\n"


def replicated_layers(spec: Spec) -> dict[str, tuple[str, ...]]:
    """Return the layers whose data passes between the sites, each with its hosts at the site of ``spec``."""
    return {layer.name: layer.hosts for kind in ("database", "files", "cache") for layer in spec.of_kind(kind)}


def begin_term(term: Term) -> tuple[str, ...]:
    """Return the command that gives a host a new term, which the host passes on to all others."""
    return (*AS_SERVICE_USER, *COMMAND, json.dumps(asdict(term)))
