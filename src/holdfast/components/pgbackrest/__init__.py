"""pgBackRest: back up every database and archive its WAL, to several repositories at once."""

from holdfast.components.pgbackrest.build import build, data_folders, declare, history, storage_keys
from holdfast.components.pgbackrest.faults import faults
from holdfast.components.pgbackrest.inventory import inventory
from holdfast.components.pgbackrest.probes import probes
from holdfast.components.pgbackrest.spec import (
    check,
    check_credential_files,
    credential_files,
    new_defaults,
    place,
    repository_locations,
    weaknesses,
)
from holdfast.components.pgbackrest.state import state_copies
from holdfast.components.pgbackrest.tasks import back_up, dump, open_copy, plan_restore_test, restore_part, start_due
from holdfast.model.contract import BackupTasks, Component, Drills, Membership, Rules
from holdfast.model.storage import BackupOptions

component = Component(
    name="pgbackrest",
    purpose="keeps backups of the cluster's secrets, and of any database with a write-ahead log",
    kind="backup",
    default=True,
    vital=False,
    options=BackupOptions,
    place=place,
    two_sites=True,
    declare=declare,
    build=build,
    probes=probes,
    rules=Rules(
        check=check,
        weaknesses=weaknesses,
        new_defaults=new_defaults,
        files=credential_files,
        check_files=check_credential_files,
        dropped_in_lab=("to",),
    ),
    membership=Membership(data_folders=data_folders, archives=repository_locations, history=history),
    backups=BackupTasks(
        inventory=inventory,
        back_up=back_up,
        test_restore=plan_restore_test,
        start_due=start_due,
        open_copy=open_copy,
        restore_part=restore_part,
        dump=dump,
        state_copies=state_copies,
        storage_keys=storage_keys,
    ),
    drills=Drills(faults=faults),
)
