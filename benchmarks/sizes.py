"""Large uploads and many files in a shared folder, each beside the plain tool in the same run.

The reference size is 50,000 files of 20 kB, 10,000 of them in one folder, and three files of 200 MB.
"""

import argparse
import os
import random
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path
from statistics import median

from benchmarks import page
from benchmarks.backup import inside, took
from benchmarks.plan import HOLDFAST, ROOT, CommandError, machines_for, run, say
from holdfast.lab.lab import lab_obstacle

TITLE = "Large uploads and many files"
HOST, VIP, FOLDER = "10.78.4.11", "10.78.4.100", "/srv/files/uploads/app"
SPEC = f"""\
name: sizes
hosts: {{a: {HOST}, b: 10.78.4.12, c: 10.78.4.13}}
layers:
  edge: {{vip: {VIP}, max_body_size: 64m}}
  app: {{source: upload_site, php: ., files: [uploads, imported]}}
  uploads: {{kind: files}}
"""
UPLOAD_MIB, UPLOAD_RUNS = 48, 3
REFERENCE_FILES, SMALL_BYTES, LARGE_BYTES, FILES_PER_FOLDER = 50_000, 20_000, 200_000_000, 100
# The source, its copy on one machine, and two imports on three bricks; with the machines themselves.
REFERENCE_DISK_BYTES = 20 * 10**9
# What was timed and its seconds; the plain tool and its seconds.
Row = tuple[str, float, str, float]


def time_uploads(folder: Path, _scale: float) -> Iterator[Row]:
    """Time an upload through the edge and PHP, and `dd` into the same folder."""
    photo = folder / "photo.jpg"
    photo.write_bytes(os.urandom(UPLOAD_MIB * 2**20))
    post = ("curl", "-sSf", "--cacert", ".holdfast/ca.crt", "-F", f"file=@{photo}", f"https://{VIP}/")
    write = f"dd if=/dev/zero of={FOLDER}/plain bs=1M count={UPLOAD_MIB} status=none"
    runs = [(took(lambda: run(post, folder)), took(lambda: inside(folder, HOST, write))) for _ in range(UPLOAD_RUNS)]
    inside(folder, HOST, f"test $(stat --format=%s {FOLDER}/{photo.name}) = {photo.stat().st_size}")
    upload_s, plain_s = map(median, zip(*runs, strict=True))
    yield f"a PHP upload of {UPLOAD_MIB} MiB (median of {UPLOAD_RUNS})", upload_s, "`dd bs=1M`", plain_s


def generate_files(root: Path, scale: float) -> list[Path]:
    """Write a site's uploads; return the small files."""
    count, small_files = round(REFERENCE_FILES * scale), []
    for number in range(count):
        group = number // FILES_PER_FOLDER
        path = root / ("crowded" if number < count // 5 else f"{group // 12}/{group % 12}") / f"{number}.jpg"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(os.urandom(SMALL_BYTES))
        small_files.append(path)
    for number in range(3):
        (root / f"{number}.mp4").write_bytes(os.urandom(round(LARGE_BYTES * scale)))
    return small_files


def time_imports(folder: Path, scale: float) -> Iterator[Row]:
    """Time a first import, and a second with 1 % of the files changed; and rsync into the same mount."""
    source = folder / "old"
    small_files = generate_files(source, scale)
    ssh = "ssh -i .holdfast/ssh/id_ed25519 -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null"
    plain = ("rsync", "-rt", "--delete", "-e", ssh, f"{source}/", f"root@{HOST}:{FOLDER}/by-rsync/")
    ours = (*HOLDFAST, "import", "--files", str(source), "--into", "imported", "--replace", "--yes")
    for what in (f"importing {len(small_files):,} files", "importing them again, with 1 % changed"):
        yield what, took(lambda: run(ours, folder)), "`rsync`", took(lambda: run(plain, folder))
        for path in random.Random(0).sample(small_files, len(small_files) // 100):
            path.write_bytes(os.urandom(SMALL_BYTES))


PARTS = {"uploads": time_uploads, "files": time_imports}


def main() -> None:
    """Measure, and print the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", choices=PARTS, help="run this part alone")
    parser.add_argument("--scale", type=float, default=0.1, help="the share of the reference size")
    parser.add_argument("--page", action="store_true", help="replace this section of docs/measured.md")
    options = parser.parse_args()
    if reason := lab_obstacle():
        sys.exit(reason)
    if shutil.disk_usage("/var/lib").free < REFERENCE_DISK_BYTES * max(options.scale, 0.3):
        sys.exit("this computer has too little free disk space")
    rows = []
    try:
        with machines_for(SPEC, ROOT / "tests/data/upload_site") as folder:
            run([*HOLDFAST, "apply", "--yes"], folder)
            for part in [options.only] if options.only else PARTS:
                for what, own_s, tool, tool_s in PARTS[part](folder, options.scale):
                    say(f"  {what}: {own_s:.1f} s")
                    rows.append((what, f"{own_s:.1f}", tool, f"{tool_s:.1f}", f"{own_s / tool_s:.1f}×"))
    except CommandError as error:
        sys.exit(str(error))
    table = page.table(("operation", "time (s)", "plain tool", "its time (s)", "ratio"), rows)
    text = f"""\
`python -m benchmarks.sizes --scale {options.scale:g}`: three lab machines with the edge, PHP and a shared folder.
The small files have 20 kB; three more have {LARGE_BYTES * options.scale / 1e6:g} MB. The plain tools write into the
same mounted folder.

{table}
"""
    sys.stdout.write(text)
    if options.page:
        page.write(TITLE, text)


if __name__ == "__main__":
    main()
