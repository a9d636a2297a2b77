"""Build the two services that copy a shared folder between sites: an rsync server, and the mirror.

The server offers this site's shared folder to the other site. The mirror copies the other site's folder to this site.
"""

import json

from holdfast.config.options.folders import (
    application_uid,
    applications_using,
    first_container_id,
    mount_point,
    shared_folder_paths,
)
from holdfast.config.options.volumes import is_volume
from holdfast.config.spec import ApplicationOptions, Host, Layer, Spec
from holdfast.core.contract.context import Context, Declaration, Need, Peer
from holdfast.core.contract.hooks.site_state import REPORTS_FOLDER
from holdfast.core.contract.kinds import SharedFolderTerms
from holdfast.core.contract.parts import (
    Directory,
    Effect,
    File,
    Package,
    Part,
    Unit,
    running_unit,
    systemd_unit,
    value_mark,
)
from holdfast.core.contract.programs import NODE, code_digest_file
from holdfast.core.contract.templates import render

PORT, CERTIFICATE_PURPOSE = 8874, "mirror"
FOLDER = "/etc/holdfast/mirror"
SERVER, MIRROR = "holdfast-mirror-server.service", "holdfast-mirror.service"
# The two services have a mount of their own. By default the applications' mount is uncached, and slow to walk.
CACHED_MOUNT, CACHED_ROOT = "holdfast-mirror-mount.service", "/srv/holdfast-mirror"
# The TLS options for socat, which verifies the peer's certificate by default.
TLS_OPTIONS = f"cert={FOLDER}/host.pem,cafile={FOLDER}/ca.crt,nodelay"


def place(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return the hosts that store the files, if there are two sites."""
    return layer.hosts if spec.sites else ()


def declare(_spec: Spec, _layer: Layer, _host: Host) -> Declaration:
    """Declare a member: it needs the shared folder on its host, and connects to the other site."""
    return Declaration(
        needs=(Need("shared-folder", scope="here", connects=False),),
        peers=(Peer(PORT, "mirroring of files", between_sites=True),),
        identities=(CERTIFICATE_PURPOSE,),
    )


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one host."""
    mirror_settings = build_mirror_settings(context)
    identity_name = f"pki/{CERTIFICATE_PURPOSE}/{context.host.name}"
    certificate_and_key = f"{value_mark(f'{identity_name}.crt')}\n{value_mark(f'{identity_name}.key')}\n"
    values = mirror_settings | {"folder": FOLDER, "node": NODE}
    terms = _shared_folder_terms(context)
    # The server runs this command to check that the copy of the shared folder on this host's disk is up to date.
    values["is_current"] = " ".join(terms.check_copy_argv)
    values |= {"mount_command": " ".join(terms.cached_mount_argv), "main_mount_unit": terms.unit}
    return (
        *map(Package, ("python3", "rsync")),
        Package("socat", SERVER),
        Directory(FOLDER, mode=0o700),
        code_digest_file(MIRROR, "rsync"),
        _config_file(SERVER, f"{FOLDER}/ca.crt", value_mark(f"pki/ca/{CERTIFICATE_PURPOSE}.crt")),
        File(
            f"{FOLDER}/host.pem", certificate_and_key, mode=0o600, unit=SERVER, effect=Effect.RESTART, sensitive=True
        ),
        File(f"{FOLDER}/rsyncd.conf", render(__package__, "rsyncd.conf.j2", **values)),
        _config_file(MIRROR, f"{FOLDER}/settings.json", json.dumps(mirror_settings, indent=1) + "\n"),
        systemd_unit(SERVER, render(__package__, "server.service.j2", **values)),
        systemd_unit(MIRROR, render(__package__, "mirror.service.j2", **values)),
        *running_unit(CACHED_MOUNT, render(__package__, "mount.service.j2", **values)),
        Unit(SERVER),
        Unit(MIRROR),
    )


def build_mirror_settings(context: Context) -> dict[str, object]:
    """Return the `MirrorSettings` of `service/copying.py` as JSON data. That class explains the keys."""
    spec, layer = context.spec, context.layer
    assert spec.other_site
    return {
        "site": context.host.site,
        "layer": layer.name,
        "root": mount_point(layer.name),
        "cached_root": CACHED_ROOT,
        "local_copy": _shared_folder_terms(context).local_copy,
        "bulk_load": _shared_folder_terms(context).bulk_load,
        "run": f"{REPORTS_FOLDER}/{layer.name}",
        "owners": {
            path.rpartition("/")[2]: application_uid(application)
            for application in applications_using(spec, layer)
            for path in shared_folder_paths(spec, application).values()
        },
        "volumes": {
            path.rpartition("/")[2]: first_container_id(application)
            for application in applications_using(spec, layer)
            for folder, path in shared_folder_paths(spec, application).items()
            if is_volume(folder)
        },
        "drain_s": max(
            (ApplicationOptions.of(app).closes_files_within_s for app in applications_using(spec, layer)), default=0.0
        ),
        "far": {name: spec.host(name).address for name in spec.other_site.layers[layer.name].hosts},
        "port": PORT,
        "tls": TLS_OPTIONS,
    }


def forget_sites(context: Context) -> tuple[str, ...]:
    """Return the command that removes the mirror's state, after a site was removed.

    The state includes the *term*, a counter of the switches between sites. If a second site is added later, the term
    starts at 1 again, and a mirror that remembered a higher term would do nothing.
    """
    shared_folder = mount_point(context.layer.name)
    return ("rm", "-f", "--", f"{shared_folder}/.mirror.json", f"{shared_folder}/.mirror.lock")


def _shared_folder_terms(context: Context) -> SharedFolderTerms:
    return context.bindings_of(SharedFolderTerms)[0].offer.terms


def _config_file(unit: str, path: str, content: str) -> File:
    return File(path, content, unit=unit, effect=Effect.RESTART)
