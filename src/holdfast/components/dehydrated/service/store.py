"""Store this host's certificate and install it for the edge."""

import time
from collections.abc import Iterable
from pathlib import Path

from holdfast.host import commands, files, locks, records

from . import authority
from .certificates import Bundle, Issued, best, examined
from .settings import Edge, Settings

LOCK, TIMEOUT_S = "store.lock", 120.0


def held(settings: Settings, offered: Iterable[Bundle | None] = ()) -> Issued | None:
    """Return the best of this host's certificates and the ``offered`` ones. Raises Failed.

    The last ordered certificate counts even if the power failed before it was installed.
    """
    bundles = {_installed(settings), authority.last_ordered(settings), *offered}
    intact = filter(None, map(examined, filter(None, bundles)))
    return best(intact, settings.authority, settings.names, time.time(), settings.generation)


def adopt(settings: Settings, offered: Iterable[Bundle | None] = ()) -> Issued | None:
    """Install the best available certificate for the edge, and return it. Raises Failed."""
    with locks.locked(settings.state / LOCK, TIMEOUT_S):
        certificate = held(settings, offered)
        if certificate and (certificate.bundle != _installed(settings) or not _both(settings.edge).exists()):
            _show(settings.edge, certificate.bundle)
            records.write(_record(settings), certificate.bundle, mode=0o600)
            if certificate.covered(settings.names) == settings.names:
                files.remove(settings.failure)
            print(f"a new public certificate is in use, for {', '.join(sorted(certificate.names))}")
        return certificate


def show_own(settings: Settings) -> None:
    """Serve the certificate from the cluster's own CA until there is a public one."""
    edge = settings.edge
    with locks.locked(settings.state / LOCK, TIMEOUT_S):
        for path, internal_path in ((edge.key, edge.own_key), (edge.certificate, edge.own_certificate)):
            if not path.exists():
                files.link(path, str(internal_path))


def _show(edge: Edge, bundle: Bundle) -> None:
    """Install a bundle. Key and certificate link to one file, so a power cut cannot leave a mismatched pair."""
    combined, paths = _both(edge), (edge.key, edge.certificate)
    if not combined.exists() and all(path.exists() for path in paths):
        files.replace(combined, "\n".join(path.read_text() for path in paths), mode=0o600)
    for path in paths:
        files.link(path, combined.name)
    files.replace(combined, f"{bundle.key}\n{bundle.chain}", mode=0o600)
    commands.systemctl("try-reload-or-restart", edge.unit).checked()


def _both(edge: Edge) -> Path:
    return edge.certificate.with_suffix(".pem")


def _record(settings: Settings) -> Path:
    return settings.state / "installed.json"


def _installed(settings: Settings) -> Bundle | None:
    return records.read_or(Bundle, _record(settings), None)
