"""The probe that reports on the backups of files, and on the verification of repositories."""

from functools import partial

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.backups import STATE_FOLDER
from holdfast.core.contract.probes import Probe, own_collector
from holdfast.engines.backup.protection import protection_probes
from holdfast.engines.backup.restic.build import MAINTENANCE_UNIT, STATE_UNIT
from holdfast.engines.backup.restic.readings import read_files
from holdfast.engines.backup.restic.spec import layers_with_files, maintained_repositories, state_storages


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probe that reads the recorded results of backups, verifications and cluster state uploads."""
    storages = state_storages(context)
    parser = partial(
        read_files, has_files=bool(layers_with_files(context.spec, context.host.name)), storages=storages
    )
    collector = own_collector(__package__, folder="/var/lib/restic", state_folder=STATE_FOLDER)
    units = (MAINTENANCE_UNIT, STATE_UNIT) if storages else (MAINTENANCE_UNIT,)
    return (
        Probe("files", collector, parser, units=units),
        *protection_probes("restic", maintained_repositories(context)),
    )
