"""restic: backups of applications' files, stored on the same hosts and storages as the backups of databases."""

from holdfast.core.contract.component import BackupTasks, Component, Drills, Membership, Rules
from holdfast.engines.backup.restic.build import FOLDER, build, data_folders, declare, history
from holdfast.engines.backup.restic.faults import faults
from holdfast.engines.backup.restic.inventory import inventory
from holdfast.engines.backup.restic.probes import probes
from holdfast.engines.backup.restic.spec import new_defaults, place
from holdfast.engines.backup.restic.state import state_copies
from holdfast.engines.backup.restic.tasks import back_up, restore_files

component = Component(
    name="restic",
    purpose="stores backups of files, and the backups that databases make with their own tools",
    beside_kind="backup",
    vital=False,
    place=place,
    declare=declare,
    build=build,
    probes=probes,
    rules=Rules(new_defaults=new_defaults),
    membership=Membership(data_folders=data_folders, history=history),
    backups=BackupTasks(
        inventory=inventory,
        back_up=back_up,
        restore_files=restore_files,
        state_copies=state_copies,
        storage_keys=lambda _context: FOLDER,
    ),
    drills=Drills(faults=faults),
)
