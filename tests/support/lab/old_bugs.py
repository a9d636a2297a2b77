"""Ten bugs that were fixed, how to put each back, and a short soak test that should meet it."""

import re
import shutil
from dataclasses import dataclass
from pathlib import Path

import holdfast
from holdfast.core.operation import NO_BACKUPS
from scripts.soak.plan import Disturbance, Kind
from tests.support.lab.soak_files import PLAIN, PROGRAM, ROUTED, SoakFile

PACKAGE = Path(holdfast.__file__).parent


@dataclass(frozen=True, slots=True)
class Edit:
    """A text that a file of the package has exactly once, and what stood there before the fix."""

    path: str
    fixed: str
    faulty: str = ""


@dataclass(frozen=True, slots=True)
class OldBug:
    """``steps``: those of the ``seed``, each with that ``disturbance``. ``symptom``: a regex for the soak's error."""

    name: str
    summary: str
    edits: tuple[Edit, ...]
    file: SoakFile
    seed: int
    steps: tuple[Kind, ...]
    symptom: str
    disturbance: Disturbance | None = None

    @property
    def options(self) -> list[str]:
        """The options of the lab soak test. Each new run on record could change the steps of a seed."""
        only = (f"--only={kind}" for kind in sorted(set(self.steps)))
        return [f"--seed={self.seed}", f"--steps={len(self.steps)}", "--ignore-record", *only]

    def faulty_files(self) -> dict[str, str]:
        """Return the text of each file that has the bug, by its path in the package."""
        texts = {each.path: (PACKAGE / each.path).read_text() for each in self.edits}
        for each in self.edits:
            assert texts[each.path].count(each.fixed) == 1, f"{each.path} must have this once: {each.fixed}"
            texts[each.path] = texts[each.path].replace(each.fixed, each.faulty)
        return texts

    def put_back(self, folder: Path) -> list[str]:
        """Copy the package into a folder, with the bug. Return the words that make a command use that copy."""
        copy = folder / PACKAGE.name
        shutil.copytree(PACKAGE, copy, ignore=shutil.ignore_patterns("demo-files"))
        for path, text in self.faulty_files().items():
            (copy / path).write_text(text)
        return ["env", f"PYTHONPATH={folder}"]

    def shows_in(self, output: str) -> bool:
        """Tell whether a step of a soak test has failed with the symptom. A failed set-up does not count."""
        return bool(re.search(rf"\bstep \d+  .*(?:{self.symptom})", output, re.DOTALL))


# Above each, the commits that it reverses. Where a timer of half a minute can hide a bug, the steps meet it twice:
# the last one is followed by a power cut too.
BUGS = (
    # 7a536e64
    OldBug(
        "unflushed-uploads",
        "After a power cut, the uploads of the last half minute could be empty.",
        (
            Edit(
                "engines/files/gluster/service/volume.py",
                "    durability.make_synchronous(read_settings().brick_path)\n",
            ),
            Edit(
                "engines/files/gluster/service/volume.py",
                " and not durability.needs_attribute(read_settings().brick_path)",
            ),
            Edit("engines/files/gluster/service/status.py", '"synchronous": not durability.needs_attribute(brick),'),
        ),
        SoakFile(PLAIN, 1, PROGRAM, "postgres files"),
        seed=22,
        steps=(Kind.POWER_CUT,),
        symptom="uploads of soak-1 are lost or damaged",
    ),
    # 1ba53e8a, 1f4bd34a, f698761b: each of these flushes the whole disk, and so the release.
    OldBug(
        "unflushed-release",
        "A power cut just after a release could leave all its files empty.",
        (
            Edit("core/service/unpack.py", "    files.flush(new_dir)\n"),
            Edit("host/files.py", "        else:\n            _flush_file_system(folder_fd)\n"),
            Edit("core/service/act.py", "files.flush(*files.SYSTEM_FOLDERS)\n    return {}", "return {}"),
            Edit("core/service/act.py", "files.flush(*files.SYSTEM_FOLDERS)\n        if result.", "if result."),
        ),
        SoakFile(PLAIN, 1, PROGRAM, "postgres"),
        seed=24,
        steps=(Kind.RELEASE, Kind.POWER_CUT, Kind.RELEASE),
        symptom=r"did not become healthy:.*soak-1@a is [^\n]*differs from its release",
    ),
    # ff7cceb4. One kill comes early and one late, so that one falls between the first change and the end.
    OldBug(
        "double-rollback",
        "An interrupted `release rollback`, given again, went back two releases.",
        (Edit("features/release/steps.py", "releases.history_before_rollback(layer)", "releases.history(layer)"),),
        SoakFile(PLAIN, 1, PROGRAM, "postgres"),
        seed=16059,
        steps=(Kind.ROLLBACK, Kind.ROLLBACK),
        disturbance=Disturbance.KILL,
        symptom="killed after.*(no earlier release to go back to|the live edition is)",
    ),
    # b92ffb8b. Only a lab that plays a provider has cloud-init.
    OldBug(
        "lost-host-names",
        "Where cloud-init writes `/etc/hosts`, a reboot took the cluster's names away.",
        (Edit("engines/system/base/build.py", ', *running_unit("holdfast-hosts.service", unit)'),),
        SoakFile(ROUTED, 1, PROGRAM, "postgres"),
        seed=22,
        steps=(Kind.POWER_CUT,),
        symptom=r"/etc/hosts|127\.0\.1\.1",
    ),
    # 4105e219, and a662bba4, since which the command has the binlog archived beforehand too.
    OldBug(
        "unarchived-binlog",
        "A restore of Galera lacked the last half minute before the chosen moment.",
        (
            Edit(
                "engines/database/mariadb/service/restore.py",
                "archive_binlogs(facts, job.old_history, relist=True)\n    catalog,",
                "pass\n    catalog,",
            ),
            Edit(
                "features/restore/steps.py",
                "backups(thorough=True)",
                "backups(thorough=options.as_copy or bool(options.table))",
            ),
        ),
        SoakFile(PLAIN, 1, PROGRAM, "galera"),
        seed=20,
        steps=(Kind.RESTORE, Kind.BACKUP, Kind.RESTORE),
        # The tables themselves may be younger than half a minute.
        symptom=r"restore: (orders of soak-1: lost|soak-1 does not answer /sql: [^\n]*\(1146,)",
    ),
    # 12cf144e. The seed picks the layer called "second".
    OldBug(
        "named-layer",
        "A restore of Galera failed for a layer with a name of its own.",
        (
            Edit(
                "engines/database/mariadb/archive.py",
                "BackupListing(\n        database,",
                'BackupListing(\n        "galera",',
            ),
        ),
        SoakFile(PLAIN, 1, PROGRAM, "postgres galera"),
        seed=1,
        steps=(Kind.RESTORE,),
        symptom=f"restore --layer second .*{re.escape(NO_BACKUPS)}",
    ),
    # d39a14b4. The seed lowers the limit.
    OldBug(
        "lowered-limit",
        "PostgreSQL's `max_connections` and similar limits could not be lowered with two sites.",
        (
            Edit(
                "engines/database/postgres/service/dynamic_config.py",
                'STANDBY_KEY in api.request("/config")',
                "False",
            ),
            Edit("core/apply/converge.py", ", gate.recovering_members"),
        ),
        SoakFile(PLAIN, 1, PROGRAM, "postgres sites"),
        seed=2,
        steps=(Kind.SETTING,),
        symptom="apply -y ended with.*waiting for the new parameters to take effect",
    ),
    # b272566b. The seed cuts the power of the site that has just begun to follow.
    OldBug(
        "empty-master-info",
        "A member that lost its power just after it had begun to follow the other site never started again.",
        (Edit("engines/database/mariadb/service/run.py", "    reset_replication(DATA)\n"),),
        SoakFile(PLAIN, 1, PROGRAM, "galera sites"),
        seed=24,
        steps=(Kind.SITE_SWITCH, Kind.POWER_CUT, Kind.SITE_SWITCH),
        symptom=r"(power-cut|lost power)[^\n]*did not become healthy:.*galera@\w is (down|starting)",
    ),
    # d06ad9f4. Any host may lead, so the seed replaces each in turn.
    OldBug(
        "fenced-leader",
        "The preflight refused to replace a dead leader: it took the cluster's own fence for a firewall.",
        (
            Edit(
                "core/preflight/examine.py",
                '            if f"{target.address}:{target.port}" not in identities[source].fenced_endpoints\n',
            ),
        ),
        SoakFile(PLAIN, 3, PROGRAM, "postgres"),
        seed=20,
        steps=(Kind.REPLACE_HOST,) * 3,
        symptom=r"ended with exit code 7:.*cannot\s+reach\s+it.*5432",
    ),
    # 6f22d064. The single worker brings etcd to the hosts of MariaDB.
    OldBug(
        "etcd-firewall",
        "A member of etcd on a host without PostgreSQL could not be replaced.",
        (Edit("engines/database/etcd/build.py", ' Peer(CLIENT_PORT, "joining and leaving")'),),
        SoakFile(PLAIN, 3, PROGRAM, "galera"),
        seed=20,
        steps=(Kind.REPLACE_HOST,),
        symptom=r"holdfast host replace .*(already been bootstrapped|start etcd\.service:|journal lines of etcd@)",
    ),
)
