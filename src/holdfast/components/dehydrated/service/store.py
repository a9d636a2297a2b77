"""The certificate of this host: where it is kept, and how the edge gets it."""

import time
from collections.abc import Iterable
from pathlib import Path

from holdfast.host import commands, files, locks, records

from . import authority
from .certificates import Bundle, Issued, best, examined
from .settings import Edge, Settings

LOCK, TIMEOUT_S = "store.lock", 120.0


def held(settings: Settings, offered: Iterable[Bundle | None] = ()) -> Issued | None:
    """Return the best of what this host has, and of what others offer. Raises Failed.

    What it has ordered counts even if the power failed before it was installed.
    """
    bundles = {_installed(settings), authority.last_ordered(settings), *offered}
    whole = filter(None, map(examined, filter(None, bundles)))
    return best(whole, settings.authority, settings.names, time.time(), settings.generation)


def adopt(settings: Settings, offered: Iterable[Bundle | None] = ()) -> Issued | None:
    """Have the edge show the best certificate there is, and return it. Raises Failed."""
    with locks.locked(settings.state / LOCK, TIMEOUT_S):
        found = held(settings, offered)
        if found and (found.bundle != _installed(settings) or not _both(settings.edge).exists()):
            _show(settings.edge, found.bundle)
            records.write(_record(settings), found.bundle, mode=0o600)
            if found.covered(settings.names) == settings.names:
                files.remove(settings.failure)
            print(f"a new public certificate is in use, for {', '.join(sorted(found.names))}")
        return found


def show_own(settings: Settings) -> None:
    """Until there is a public certificate, let visitors see that of the cluster's own CA."""
    edge = settings.edge
    with locks.locked(settings.state / LOCK, TIMEOUT_S):
        for path, own in ((edge.key, edge.own_key), (edge.certificate, edge.own_certificate)):
            if not path.exists():
                files.link(path, str(own))


def _show(edge: Edge, bundle: Bundle) -> None:
    """Both names lead to one file: after a power cut, the edge would not start with half of a new pair."""
    both, names = _both(edge), (edge.key, edge.certificate)
    if not both.exists() and all(each.exists() for each in names):
        files.replace(both, "\n".join(each.read_text() for each in names), mode=0o600)
    for each in names:
        files.link(each, both.name)
    files.replace(both, f"{bundle.key}\n{bundle.chain}", mode=0o600)
    commands.systemctl("try-reload-or-restart", edge.unit).checked()


def _both(edge: Edge) -> Path:
    return edge.certificate.with_suffix(".pem")


def _record(settings: Settings) -> Path:
    return settings.state / "installed.json"


def _installed(settings: Settings) -> Bundle | None:
    return records.read_or(Bundle, _record(settings), None)
