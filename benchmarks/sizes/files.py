"""The operations on a shared folder with 50,000 files of 20 kB and three of 200 MB, times the scale."""

import os
import random
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from benchmarks.backup import took
from benchmarks.plan import CommandError, run
from benchmarks.sizes.cluster import (
    BACKUP_LAYER,
    IDLE_APP,
    STANDBY_HOST,
    STEADY_ADDRESS,
    STEADY_HOST,
    DataCluster,
    Operations,
    cluster_with,
)
from benchmarks.sizes.results import Result

LAYERS = f"""\
  app: {{domains: [app.example.org], {IDLE_APP}, files: [uploads]}}
  customer: {{kind: app, domains: [customer.example.org], {IDLE_APP}, files: [uploads]}}
  uploads: {{kind: files}}
"""
REFERENCE_FILES, SMALL_BYTES, FILES_PER_FOLDER = 50_000, 20_000, 100
LARGE_FILES, REFERENCE_LARGE_BYTES = 3, 200_000_000
MOUNT, BRICK, PLAIN = "/srv/files/uploads", "/var/lib/files/uploads", "/var/tmp/plain"
FIND_FILES = "find . -type f ! -name .released"
CHECKSUM = f"{FIND_FILES} -print0 | LC_ALL=C sort -z | xargs -0 md5sum | md5sum"
RESTIC = f"RESTIC_PASSWORD=plain restic --quiet --repo {PLAIN}-repository"
SSH = "ssh -i .holdfast/ssh/id_ed25519 -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null"
# `read` waits a quarter of a second, and returns less than 128 at the end of its input. Twenty names keep the
# folder small.
CUSTOMER = f"""while read -t 0.25; [ $? -gt 128 ]; do
    echo upload > {MOUNT}/customer/$((RANDOM % 20)).txt && echo $EPOCHREALTIME
done 2> /dev/null"""


def generate_files(root: Path, scale: float) -> list[Path]:
    """Write a site's uploads, a fifth of them in one folder; return the small files."""
    count, small_files = round(REFERENCE_FILES * scale), []
    for number in range(count):
        group = number // FILES_PER_FOLDER
        path = root / ("crowded" if number < count // 5 else f"{group // 12}/{group % 12}") / f"{number}.jpg"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(os.urandom(SMALL_BYTES))
        small_files.append(path)
    for number in range(LARGE_FILES):
        (root / f"{number}.mp4").write_bytes(os.urandom(round(REFERENCE_LARGE_BYTES * scale)))
    return small_files


class FilesCluster(DataCluster):
    """A cluster with a shared folder. The plain tools work on one server's ordinary disk."""

    def __init__(self, folder: Path, scale: float) -> None:
        super().__init__(folder, scale)
        self.source = folder / "old"
        self.small_files = generate_files(self.source, scale)
        self.first_rsync_s: float | None = None

    def customer(self) -> tuple[str, ...]:
        """Return a command that writes small files."""
        return ("bash", "-c", CUSTOMER)

    def verify(self, host: str) -> None:
        """Compare the names and contents in a host's brick with the generated files."""
        if self.inside(host, f"cd {BRICK}/app; {CHECKSUM}") != run(["sh", "-c", CHECKSUM], self.source).stdout:
            raise CommandError(f"the files on {host} differ from the generated ones")

    def compare_with_copy(self, result: Result) -> None:
        """Add the time of the first rsync."""
        result.plain_tool, result.plain_s = "rsync", self.first_rsync_s

    def _compare_with_restic(self, result: Result, arguments: str) -> None:
        script = f"{RESTIC} {arguments}; sync -f {PLAIN}"
        result.plain_tool, result.plain_s = "restic", took(lambda: self.inside(STEADY_HOST, script))

    def _rsync(self) -> None:
        run(
            ["rsync", "-rt", "--delete", "-e", SSH, f"{self.source}/", f"root@{STEADY_ADDRESS}:{PLAIN}/"], self.folder
        )
        self.inside(STEADY_HOST, f"sync -f {PLAIN}")

    def _import(self, result: Result) -> None:
        # With a backup layer in its file, an import ends with a backup. That is timed by itself.
        file = self.folder / "without-backup.yaml"
        file.write_text((self.folder / "cluster.yaml").read_text().replace(BACKUP_LAYER, ""))
        self.measure(result, "app", "import", "-f", file.name, "--files", "old", "--app", "app", "--replace", "--yes")
        result.plain_tool, result.plain_s = "rsync", took(self._rsync)
        self.verify(STEADY_HOST)

    def time_import(self, result: Result) -> None:
        """Import all files."""
        size_mb = sum(path.stat().st_size for path in self.source.rglob("*.*")) / 1e6
        result.data = f"{size_mb:,.0f} MB in {len(self.small_files) + LARGE_FILES:,} files"
        self._import(result)
        self.first_rsync_s = result.plain_s

    def time_second_import(self, result: Result) -> None:
        """Import again, with 1 % of the files changed."""
        for path in random.Random(0).sample(self.small_files, len(self.small_files) // 100):
            path.write_bytes(os.urandom(SMALL_BYTES))
        self._import(result)

    def time_full_backup(self, result: Result) -> None:
        """Take the first backup that has the files."""
        self.inside(STEADY_HOST, f"{RESTIC} init")
        self.time_incremental_backup(result)

    def time_incremental_backup(self, result: Result) -> None:
        """Back up what has changed since the last backup."""
        self.measure(result, "backup", "run", "--yes")
        self._compare_with_restic(result, f"backup {PLAIN}")

    def time_export(self, result: Result) -> None:
        """Export the files."""
        super().time_export(result)
        self.compare_with_copy(result)

    def time_staging(self, result: Result) -> None:
        """Create a staging copy."""
        super().time_staging(result)
        self.compare_with_copy(result)

    def time_scrub(self, result: Result) -> None:
        """Compare all bricks, as the weekly scrub does."""
        with self.observed(result):
            result.seconds = took(lambda: self.inside("a", "systemctl start --wait holdfast-files-scrub"))
        self.compare_with_copy(result)

    def time_restore(self, result: Result) -> None:
        """Empty the folder, and restore it."""
        target = self.recovery_target()
        delete = f"{FIND_FILES} -print0 | xargs -0 -n 200 -P 8 rm; find . -mindepth 1 -type d -delete"
        self.inside("a", f"cd {MOUNT}/app; {delete}")
        self.measure(result, "restore", "--layer", "app", "--to", target, "--yes")
        self.verify(STEADY_HOST)
        self._compare_with_restic(result, f"restore latest --target {PLAIN}-restored")

    def wait_for_standby(self) -> None:
        """Wait until the mirror has all files: the cluster is healthy before that."""
        # rsync's temporary files begin with a dot.
        count = f"find {BRICK}/app -type f ! -name '.*' | wc -l || true"
        expected = len(self.small_files) + LARGE_FILES

        def pending_files() -> str:
            missing = expected - int(self.inside(STANDBY_HOST, count))
            return f"the mirror lacks {missing} files" if missing > 0 else ""

        self.wait_while(pending_files)


@contextmanager
def operations(scale: float) -> Iterator[Operations]:
    """Make the cluster, and yield its operations."""
    with cluster_with(LAYERS) as folder:
        cluster = FilesCluster(folder, scale)
        yield {
            "import": cluster.time_import,
            "status": cluster.time_status,
            "full-backup": cluster.time_full_backup,
            "second-import": cluster.time_second_import,
            "incremental-backup": cluster.time_incremental_backup,
            "export": cluster.time_export,
            "staging": cluster.time_staging,
            "scrub": cluster.time_scrub,
            "rejoin": cluster.time_rejoin,
            "replace": cluster.time_replace,
            "restore": cluster.time_restore,
            "second-site": cluster.time_second_site,
        }
