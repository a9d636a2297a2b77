"""pgBackRest: back up every database and archive its WAL, to several repositories at once."""

from holdfast.config.options.storage import BackupOptions
from holdfast.core.contract.component import BackupTasks, Component, Drills, Membership, Rules
from holdfast.engines.backup.pgbackrest.build import build, data_folders, declare, history, storage_keys
from holdfast.engines.backup.pgbackrest.faults import faults
from holdfast.engines.backup.pgbackrest.inventory import inventory
from holdfast.engines.backup.pgbackrest.probes import probes
from holdfast.engines.backup.pgbackrest.spec import (
    check,
    check_credential_files,
    credential_files,
    new_defaults,
    place,
    repository_locations,
    weaknesses,
)
from holdfast.engines.backup.pgbackrest.state import state_copies
from holdfast.engines.backup.pgbackrest.tasks import (
    back_up,
    dump,
    open_copy,
    plan_restore_test,
    restore_part,
    start_due,
)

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
