"""The timer and the probe by which `status` learns that a host could delete the off-site backups."""

import json
from collections.abc import Iterable, Iterator

from holdfast.config.options.storage import OffsiteStorage, Repository, offsite_folder_of
from holdfast.config.spec import Spec
from holdfast.core.contract.parts import Effect, File, Part, escape_marks, running_unit
from holdfast.core.contract.probes import Probe, host_state
from holdfast.core.contract.programs import NODE
from holdfast.core.contract.templates import render
from holdfast.engines.backup.status import read_protection


def protection_parts(
    spec: Spec, engine: str, repositories: Iterable[Repository], key_folder: str, user: str
) -> Iterator[Part]:
    """Yield the parts with which ``user`` tries an engine's keys on those of ``repositories`` that must be safe."""
    if not (storages := _unaccepted_storages(repositories)):
        return
    name, paths = f"{engine}-canary", _paths(engine)
    folder = offsite_folder_of(spec)
    settings = {
        number: {
            "location": storage.location,
            "request": {"storage": storage.connection, "folder": folder, "keys": f"{key_folder}/{number}."},
        }
        for number, storage in storages.items()
    }
    text = escape_marks(json.dumps(settings, indent=1)) + "\n"
    yield File.private(paths["storages"], text, user, f"{name}.timer", Effect.RESTART)
    command = (NODE, engine, "protection", paths["storages"], paths["results"])
    service = render(__package__, "canary.service.j2", command=command, user=user, name=name)
    yield File(f"/etc/systemd/system/{name}.service", service)
    yield from running_unit(f"{name}.timer", render(__package__, "canary.timer.j2"))


def protection_probes(engine: str, repositories: Iterable[Repository]) -> tuple[Probe, ...]:
    """Return the probe that reads the results of `protection_parts`, if there are such parts."""
    collector = host_state(documents=_paths(engine))
    return (Probe("protection", collector, read_protection),) if _unaccepted_storages(repositories) else ()


def _unaccepted_storages(repositories: Iterable[Repository]) -> dict[int, OffsiteStorage]:
    return {each.number: each.offsite for each in repositories if each.offsite and not each.offsite.deletable}


def _paths(engine: str) -> dict[str, str]:
    return {"storages": f"/etc/holdfast/{engine}-canary.json", "results": f"/var/lib/{engine}-canary/results.json"}
