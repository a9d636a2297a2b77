"""Making a release in a clean Debian, beside all that this server serves."""

import base64
import hashlib
import json
import os
import platform
import selectors
import shutil
import stat
import subprocess
import tarfile
import time
from collections import deque
from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path
from typing import IO

from holdfast.host import commands
from holdfast.host.errors import Failed
from holdfast.host.files import (
    copy,
    digest_of,
    discard,
    flush,
    hard_link,
    is_file,
    link,
    make_folder,
    move,
    reading,
    remove,
    replace,
    scratch,
)
from holdfast.host.ledger import LEDGER, read_ledger
from holdfast.host.locks import Busy, locked
from holdfast.runner.onhost import packages as apt
from holdfast.runner.onhost.archives import NOBODY, give, received
from holdfast.runner.onhost.pieces import BUNDLES, LARGE_BYTES, PIECES, bundles, piece_name
from holdfast.runner.onhost.processes import must, run
from holdfast.runner.onhost.protocol import Data, say
from holdfast.runner.onhost.unpack import extract_with_bundles

FOLDER = LEDGER.with_name("build")
UNIT = "holdfast-build"
HOME = "/var/cache/holdfast"
# A Debian that is older than that lacks too many updates.
FRESH_S = 14 * 86400.0
# Sets of installed dependencies that stay for later builds.
DEPENDENCIES_KEPT = 3
# For each command. Its length is the application's business, and its operator can end it sooner.
TIMEOUT_S = 86400.0
# Variables that no list of processes may show; only systemd reads them, for the commands.
GIVEN = Path("/run/holdfast-build/given.env")
CHUNK_BYTES = 3 * 2**20
# So often something is said, that a lost operator is noticed and one who waits sees progress.
SAID_S, SILENT_S = 0.5, 5.0
LAST_LINES = 15
SAFE = (
    *("MountAPIVFS=yes", "PrivateTmp=yes", "PrivateDevices=yes", "NoNewPrivileges=yes", "CapabilityBoundingSet="),
    *("ProtectProc=invisible", "ProtectControlGroups=yes", "ProtectKernelTunables=yes", "RestrictSUIDSGID=yes"),
)
# Customers come first.
ASIDE = ("Nice=19", "CPUWeight=idle", "IOSchedulingClass=idle", "OOMScoreAdjust=900", "MemoryMax=70%")
TAR = ("tar", "--create", "--hard-dereference", "--owner=0", "--group=0", "--numeric-owner")
SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


def answer(request: Data) -> Data:
    """Make what is ``wanted``, "dependencies" or "release" or both, and send it back in parts. Raises Failed.

    The pieces of a release come after it, each on its own, but for those that are ``there``.
    The other words are those of a `Recipe`, ``own`` and ``needed`` the places of both on servers. The directory of
    the application comes over standard input, packed, but for its ``pieces``: they are beside ``source``.
    """
    make_folder(FOLDER, 0o700, 0, 0)
    with received(FOLDER, request["size_bytes"]) as source, ExitStack() as stack:
        try:
            # A build whose operator is gone ends within seconds.
            stack.enter_context(locked(FOLDER / "lock", 2 * SILENT_S))
        except Busy:
            raise Failed("another release is built here just now") from None
        # What an operator left who was lost.
        run(["systemctl", "stop", f"{UNIT}.service"])
        make_folder(GIVEN.parent, 0o700, 0, 0)
        replace(GIVEN, request["given"].encode(), 0o600)
        try:
            make(request, source)
        finally:
            remove(GIVEN.parent)
    return {}


def make(request: Data, source: IO[bytes]) -> None:
    """Run the commands of a recipe, as far as they are wanted, and send what comes of it. Raises Failed."""
    if request["on_server"]:
        have(request["packages"])
    root = FOLDER / "server" if request["on_server"] else debian(request["packages"], request["home"])
    needed = inside(root, request["needed"]) if request["install"] else None
    if needed and (unfinished(needed).exists() or not needed.exists()):
        install(root, needed, request)
    if needed and "dependencies" in request["wanted"]:
        send("dependencies", needed, ())
    if "release" in request["wanted"]:
        finish(root, needed, request, source)


def have(packages: list[str]) -> None:
    """Install packages on this server, but no service that comes with them. Raises Failed."""
    apt.install(read_ledger(), [{"key": f"package:{name}", "name": name, "masked": True} for name in packages])


def debian(packages: list[str], home: str) -> Path:
    """Return a directory with a Debian that has these packages; it is recreated every two weeks. Raises Failed.

    Each application has its own: what its packages leave there is in no other one's next release.
    """
    root = FOLDER / hashlib.sha256(" ".join((home, *packages)).encode()).hexdigest()[:12]
    for old in FOLDER.glob("*.new"):
        # Who was killed while making it has left the kernel's own folders mounted there.
        mounts = [line.split()[1] for line in Path("/proc/self/mounts").read_text().splitlines()]
        for place in reversed([each for each in mounts if each.startswith(f"{old}/")]):
            must(["umount", "--lazy", place])
        remove(old)
    if root.exists() and time.time() - root.stat().st_mtime > FRESH_S:
        # A part of it must not pass for a fresh one.
        move(root, root.with_suffix(".new"))
        remove(root.with_suffix(".new"))
    if not root.exists():
        say(event="note", text=f"making a clean Debian with {', '.join(packages) or 'nothing else'} (once)")
        have(["mmdebstrap"])
        fresh = root.with_suffix(".new")
        release = platform.freedesktop_os_release()["VERSION_CODENAME"]
        folder = Path("/etc/apt")
        sources = [folder / "sources.list", *sorted((folder / "sources.list.d").glob("*.[ls]*"))]
        proxies = [line for line in must(["apt-config", "dump"]).splitlines() if "::Proxy" in line]
        options = [f"--include={','.join(['ca-certificates', *packages])}", *(f"--aptopt={each}" for each in proxies)]
        mirrors = [str(each) for each in sources if each.is_file() and each.read_text().strip()]
        follow(["mmdebstrap", "--variant=minbase", *options, release, str(fresh), *mirrors], "a clean Debian")
        make_folder(inside(fresh, HOME), 0o755, NOBODY, NOBODY)
        move(fresh, root)
    # Where packages come from, and whom one may believe there, the server knows.
    for path in ("/etc/resolv.conf", "/etc/ssl/certs/ca-certificates.crt", "/etc/pip.conf", "/etc/npmrc"):
        if is_file(Path(path)):
            with reading(Path(path)) as file:
                replace(inside(root, path), file.read(), 0o644)
    return root


def inside(root: Path, path: str) -> Path:
    """Return where a path of that Debian is."""
    return root / path.lstrip("/")


def install(root: Path, needed: Path, request: Data) -> None:
    """Install what the application depends on, whole or not at all. Raises Failed."""
    remove(needed)
    for old in sorted(needed.parent.glob("*/"), key=lambda path: path.stat().st_mtime)[: -DEPENDENCIES_KEPT + 1]:
        replace(unfinished(old), "")
        remove(old)
        remove(unfinished(old))
    # Not made elsewhere and then moved: programs that are installed know their own path.
    replace(unfinished(needed), "")
    try:
        make_folder(needed, 0o755, 0, 0)
        for name, text in request["inputs"].items():
            replace(needed / name, text.encode(), 0o644)
        give(needed, NOBODY)
        shell(root, request["needed"], request["install"], {}, SYSTEM_PATH)
        examined(needed)
    except BaseException:
        remove(needed)
        remove(unfinished(needed))
        raise
    flush(needed)
    remove(unfinished(needed))


def unfinished(folder: Path) -> Path:
    """Return the file that is there for as long as a directory is not whole."""
    return folder.with_name(f"{folder.name}.unfinished")


def finish(root: Path, needed: Path | None, request: Data, source: IO[bytes]) -> None:
    """Run the release's own commands in its directory, and send what is there then. Raises Failed."""
    own = inside(root, request["own"])
    remove(own)
    make_folder(own, 0o755, 0, 0)
    try:
        lay_out(source, request["pieces"], Path(request["source"]).with_name(PIECES), own)
        links = [each.name for each in needed.iterdir() if each.is_dir()] if needed else []
        for name in links:
            link(own / name, f"{request['needed']}/{name}")
        if not request["on_server"]:
            give(own, NOBODY)
        programs = [f"{request['own']}/{each}" for each in (".venv/bin", "node_modules/.bin")]
        search = ":".join((*programs, SYSTEM_PATH))
        shell(root, request["own"], request["finish"], request["environment"], search, request["on_server"])
        send_release(own, links, request["there"])
    finally:
        remove(own)


def lay_out(source: IO[bytes], names: dict[str, str], kept: Path, own: Path) -> None:
    """Unpack a source with copies of its pieces; those stay in ``kept`` for the next build. Raises Failed."""
    with tarfile.open(fileobj=source) as tar:
        extract_with_bundles(tar, own, names, kept)
    for name, piece in names.items():
        if not name.startswith(BUNDLES):
            copy(kept / piece, own / name)
    for old in set(kept.glob("*")) - {kept / piece for piece in names.values()}:
        remove(old)


def send_release(own: Path, without: Iterable[str], there: Iterable[str]) -> None:
    """Send what a build has left, and then its pieces but for those that are ``there``. Raises Failed."""
    # Its own folder: nothing is written where the commands were.
    with scratch(FOLDER) as alone:
        apart = take_pieces(own, alone)
        names = {name: piece_name(digest_of(path), path.lstat().st_mode) for name, path in apart.items()}
        replace(alone / PIECES, json.dumps(names).encode(), 0o644)
        send("release", own, (*without, *apart), alone / PIECES)
        paths = {piece: apart[name] for name, piece in names.items()}
        for piece in sorted(paths.keys() - set(there)):
            with scratch(FOLDER) as single:
                hard_link(single / piece, paths[piece])
                send(piece, single, ())


def take_pieces(own: Path, folder: Path) -> dict[str, Path]:
    """Return the large files of a directory, and the bundles in ``folder`` to which its small files have moved.

    Raises Failed.
    """
    sizes = {str(path.relative_to(own)): found.st_size for path, found in examined(own)}
    apart = {name: own / name for name, size in sizes.items() if size >= LARGE_BYTES}
    for name, members in bundles(sizes).items():
        apart[name] = folder / Path(name).name
        argv = [*TAR, f"--file={apart[name]}", "--mtime=@0", f"--directory={own}", "--null", "--files-from=-"]
        if not (done := commands.run(argv, TIMEOUT_S, feed=b"\0".join(map(os.fsencode, members)))).ok:
            raise Failed(f"what was built could not be bundled ({done.failure})")
        for each in members:
            discard(own / each)
    return apart


def examined(folder: Path) -> list[tuple[Path, os.stat_result]]:
    """Return the files that foreign commands left in a directory. Raises Failed for what can be in no release."""
    if os.path.lexists(folder / PIECES):
        raise Failed(
            f"the build left something called {PIECES} in {folder}. Only Holdfast makes that (it names the large "
            "files of a release), so nothing of this build is taken. See which command or package did it, and why; "
            f"if it has good reason, let the last command of the build remove it: rm -r {PIECES}"
        )
    names = sorted(Path(place) / name for place, _, names in os.walk(folder) for name in names)
    found = [(path, status) for path in names if not stat.S_ISLNK((status := path.lstat()).st_mode)]
    for path, status in found:
        if not stat.S_ISREG(status.st_mode):
            what = f"the build left {str(path.relative_to(folder))!r}, which is no file but a pipe, socket or device"
            raise Failed(f"{what}: let its last command remove that")
    size_bytes, free_bytes = sum(status.st_size for _, status in found), shutil.disk_usage(folder).free
    if size_bytes > free_bytes:
        largest = str(max(found, key=lambda each: each[1].st_size)[0].relative_to(folder))
        room = f"{size_bytes / 1e9:.1f} GB, and {free_bytes / 1e9:.1f} GB are free"
        raise Failed(f"what was built has {room}; the largest file is {largest!r}")
    return found


def shell(root: Path, folder: str, lines: list[str], environment: Data, search: str, on_server: bool = False) -> None:
    """Run commands one after the other in a directory of that Debian, until one fails. Raises Failed."""
    apart = (f"RootDirectory={root}", f"WorkingDirectory={folder}", f"User={NOBODY}", f"Group={NOBODY}", *SAFE)
    own = (f"WorkingDirectory={inside(root, folder)}",) if on_server else apart
    variables = {"LANG": "C.UTF-8", **environment, "HOME": HOME, "PATH": search}
    argv = ["systemd-run", f"--unit={UNIT}", "--quiet", "--collect", "--wait", "--pipe", "--expand-environment=no"]
    argv += [f"--property={each}" for each in (*own, *ASIDE, f"EnvironmentFile={GIVEN}")]
    argv += [f"--setenv={name}={text}" for name, text in variables.items()]
    for command in lines:
        say(event="note", text=command)
        follow([*argv, "--", "/bin/sh", "-ec", command], command)


def follow(argv: list[str], what: str) -> None:
    """Run a command to its end, telling the last that it wrote. Raises Failed with its last lines.

    When nobody listens any more, the command is ended: the next operator starts over.
    """
    try:
        with commands.started(argv, TIMEOUT_S, stderr=commands.STDOUT) as process:
            last = tell_last_lines(process)
            process.wait()
    except BaseException:
        run(["systemctl", "stop", f"{UNIT}.service"])
        raise
    if process.returncode:
        words = "\n".join(f"  {line}" for line in last)
        raise Failed(f"{what} failed (exit code {process.returncode}):\n{words}")


def tell_last_lines(process: "subprocess.Popen[bytes]") -> deque[str]:
    """Tell now and then the last line that a command wrote, until it writes no more; return the last ones."""
    assert process.stdout
    last: deque[str] = deque(maxlen=LAST_LINES)
    said_s, begun, rest = 0.0, time.monotonic(), b""
    with selectors.DefaultSelector() as ready:
        ready.register(process.stdout, selectors.EVENT_READ)
        while True:
            if ready.select(SILENT_S):
                if not (data := os.read(process.stdout.fileno(), 65536)):
                    return last
                *lines, rest = (rest + data).replace(b"\r", b"\n").split(b"\n")
                last.extend(text for line in lines if (text := line.decode(errors="replace").rstrip()))
            if time.monotonic() - said_s > SAID_S:
                said_s = time.monotonic()
                # Whole: a secret that is cut in two would not be recognised.
                say(event="progress", text=f"{said_s - begun:.0f} s  {last[-1] if last else ''}".rstrip())


def send(name: str, folder: Path, without: Iterable[str], first: Path | None = None) -> None:
    """Send the content of a directory, packed, in parts that a line can hold; ``first``: a file from elsewhere.

    Raises Failed.
    """
    argv = [*TAR, "--use-compress-program=gzip -1", "--sort=name", "--no-wildcards"]
    argv += [f"--directory={first.parent}", f"./{first.name}"] if first else []
    argv += [f"--directory={folder}", *(f"--exclude=./{each}" for each in without), "."]
    with commands.started(argv, TIMEOUT_S, stderr=None) as process:
        assert process.stdout
        while data := process.stdout.read(CHUNK_BYTES):
            say(event="data", part=name, data=base64.b64encode(data).decode())
        process.wait()
    if process.returncode:
        raise Failed(f"what was built could not be packed (exit code {process.returncode})")
