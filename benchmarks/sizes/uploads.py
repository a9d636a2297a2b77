"""Large files written into a shared folder, each way beside `dd bs=1M` into the same folder."""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from statistics import median

from benchmarks.backup import inside, took
from benchmarks.plan import HOLDFAST, ROOT, machines_for, run
from benchmarks.sizes.cluster import IDLE_APP, ONE_SITE, Operations
from benchmarks.sizes.results import Result

HOST, VIP, FOLDER = "10.78.4.11", "10.78.4.100", "/srv/files/uploads/app"
PHP_APP = "source: upload_site, php: ."
SPEC = f"""\
name: sizes
{ONE_SITE}layers:
  edge: {{vip: {VIP}, max_body_size: 64m}}
  app: {{{PHP_APP}, files: [uploads]}}
  uploads: {{kind: files}}
"""
# PHP ignores errors of close(), so it cannot have this option.
WRITE_BEHIND = "write_behind: true, locking: false"
WRITE_BEHIND_SPEC = SPEC.replace(PHP_APP, IDLE_APP).replace("kind: files", f"kind: files, {WRITE_BEHIND}")
UPLOAD_MIB, WRITE_MIB, RUNS = 48, 16, 3


def write_file(folder: Path, size_mib: int, block_kib: int) -> None:
    """Write a file into the shared folder with dd."""
    count = size_mib * 1024 // block_kib
    inside(folder, HOST, f"dd if=/dev/zero of={FOLDER}/written bs={block_kib}K count={count} status=none")


def compare(folder: Path, result: Result, write: Callable[[], object], size_mib: int) -> None:
    """Time a way of writing and `dd bs=1M` in turns, and record the medians."""
    runs = [(took(write), took(lambda: write_file(folder, size_mib, 1024))) for _ in range(RUNS)]
    result.seconds, result.plain_s = map(median, zip(*runs, strict=True))
    result.plain_tool, result.data = "dd bs=1M", f"{size_mib * 2**20 / 1e6:.0f} MB"


def time_upload(folder: Path, result: Result) -> None:
    """Upload a file through the edge and PHP."""
    photo = folder / "photo.jpg"
    photo.write_bytes(os.urandom(UPLOAD_MIB * 2**20))
    post = ("curl", "-sSf", "--cacert", ".holdfast/ca.crt", "-F", f"file=@{photo}", f"https://{VIP}/")
    compare(folder, result, lambda: run(post, folder), UPLOAD_MIB)
    inside(folder, HOST, f"test $(stat --format=%s {FOLDER}/{photo.name}) = {photo.stat().st_size}")


def time_small_writes(folder: Path, spec: str, block_kib: int, result: Result) -> None:
    """Write in small blocks, as Python and Node do, on the cluster of ``spec``."""
    if (file := folder / "cluster.yaml").read_text() != spec:
        file.write_text(spec)
        run([*HOLDFAST, "apply", "--yes"], folder)
    compare(folder, result, lambda: write_file(folder, WRITE_MIB, block_kib), WRITE_MIB)


@contextmanager
def operations(_scale: float) -> Iterator[Operations]:
    """Make the cluster, and yield its operations. They have one size only."""
    with machines_for(SPEC, ROOT / "tests/data/upload_site") as folder:
        run([*HOLDFAST, "apply", "--yes"], folder)
        yield {"php-upload": partial(time_upload, folder)} | {
            f"{block_kib}k-writes{suffix}": partial(time_small_writes, folder, spec, block_kib)
            for suffix, spec in (("", SPEC), ("-behind", WRITE_BEHIND_SPEC))
            for block_kib in (64, 8)
        }
