"""The parts of the lock broker, a program (`service/locks.py`) that takes locks in etcd on behalf of applications.

The broker runs beside each etcd member. It is installed only if an application needs a lock for its workers or jobs.
"""

import json
from collections.abc import Iterator

from holdfast.config.spec import Layer, Spec
from holdfast.core.contract.context import Context
from holdfast.core.contract.kinds import LockTerms
from holdfast.core.contract.parts import Directory, File, Part, running_unit, value_mark
from holdfast.core.contract.programs import LIBRARY, code_digest_file, launcher_file
from holdfast.core.contract.templates import render

PORT, CERTIFICATE_PURPOSE = 2378, LockTerms.kind
UNIT, FOLDER = "etcd-locks.service", "/etc/etcd/locks"
PROGRAM = f"{LIBRARY}/etcd-locks"


def client_layers(spec: Spec) -> tuple[Layer, ...]:
    """Return the application layers that use a lock."""
    return tuple(layer for layer in spec.of_kind("app") if layer.options.needs_dcs)


def broker_parts(context: Context, etcd_endpoint: str, etcd_tls_folder: str) -> Iterator[Part]:
    """Yield the broker's parts for one host. A change to them never restarts etcd.

    ``etcd_endpoint`` is the address of the local etcd member, and ``etcd_tls_folder`` holds the certificates for
    connecting to it.
    """
    spec, certificate_secret = context.spec, f"pki/{CERTIFICATE_PURPOSE}/{context.host.name}"
    if not client_layers(spec):
        return
    settings = {
        "listen": (context.host.address, PORT),
        "tls": FOLDER,
        "member": etcd_endpoint,
        "member_tls": etcd_tls_folder,
        "locks": {layer.name: _build_grant(spec, layer) for layer in client_layers(spec)},
    }
    yield launcher_file(PROGRAM, "etcd locks")
    yield code_digest_file(UNIT, "etcd locks")
    yield Directory(FOLDER)
    # The broker picks up changes to these files without a restart.
    yield File(f"{FOLDER}/ca.crt", value_mark(f"pki/ca/{CERTIFICATE_PURPOSE}.crt"))
    yield File(f"{FOLDER}/host.crt", value_mark(f"{certificate_secret}.crt"))
    yield File.private(f"{FOLDER}/host.key", value_mark(f"{certificate_secret}.key"), "etcd")
    yield File(f"{FOLDER}/settings.json", json.dumps(settings, indent=1) + "\n")
    yield from running_unit(
        UNIT, render(__package__, "locks.service.j2", command=f"{PROGRAM} {FOLDER}/settings.json")
    )


def _build_grant(spec: Spec, layer: Layer) -> dict[str, object]:
    """Return the key prefix of an application's lock, and the hosts that may use the lock, by address."""
    # The prefix must not change: older versions of Holdfast take the lock directly in etcd, under this prefix. With
    # another prefix, an old and an upgraded host could each hold a lock, and both would run the workers.
    name = "app" if layer.name == "app" else f"app-{layer.name}"
    hosts = {spec.host(host).address: host for host in sorted(layer.hosts)}
    return {"prefix": f"/holdfast-single/{spec.name}/{name}", "hosts": hosts}
