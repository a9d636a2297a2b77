"""restic: backups of applications' files, stored on the same hosts and storages as the backups of databases."""

from holdfast.components.restic.build import FOLDER, build, data_folders, declare, history
from holdfast.components.restic.faults import faults
from holdfast.components.restic.inventory import inventory
from holdfast.components.restic.probes import probes
from holdfast.components.restic.spec import new_defaults, place
from holdfast.components.restic.state import state_copies
from holdfast.components.restic.tasks import back_up, restore_files
from holdfast.model.contract import BackupTasks, Component, Drills, Membership, Rules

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
