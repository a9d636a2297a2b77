"""Build a release in a clean Debian root directory (the build root), isolated from the services on this server.

Most of a large source or release is transferred in pieces, so that unchanged data is not sent again. A piece is
either a large file or a bundle, which is a tar archive of small files (`pieces.py`).
"""

import base64
import hashlib
import json
import os
import platform
import shutil
import stat
import subprocess
import tarfile
import time
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import IO

from holdfast.config.sources.recipe import BUILD_TABLE
from holdfast.core.service import image_build
from holdfast.core.service import packages as apt
from holdfast.core.service.archives import chown_tree, receive_stdin, touch_tree
from holdfast.core.service.pieces import BUNDLES, LARGE_BYTES, PIECES, group_into_bundles, piece_name
from holdfast.core.service.processes import run, run_checked
from holdfast.core.service.protocol import Data, emit_event
from holdfast.core.service.requests import BuildRequest
from holdfast.core.service.task import LOW_PRIORITY_PROPERTIES
from holdfast.core.service.unpack import extract_with_bundles
from holdfast.host import commands, files
from holdfast.host.errors import HostError
from holdfast.host.ledger import LEDGER, read_ledger
from holdfast.host.locks import LockBusyError, hold_lock

FOLDER = LEDGER.with_name("build")
UNIT = "holdfast-build"
BUILD_HOME = "/var/cache/holdfast"
# A build root is recreated at this age, because its packages are too far out of date by then.
MAX_ROOT_AGE_S = 14 * 86400.0
# How many sets of installed dependencies are kept for later builds.
DEPENDENCIES_KEPT = 3
# The timeout of each build command. It is generous, because the operator can always cancel a build.
TIMEOUT_S = 86400.0
NFT_TIMEOUT_S = 60.0
# The build's secret variables. On a command line, any user could see them.
SECRETS_FILE = Path("/run/holdfast-build/given.env")
# Executes a command with the variables of the file that systemd has opened as descriptor 3. With EnvironmentFile, the
# programs that set up a sandbox as root would get them too, and obey one such as LD_PRELOAD.
WITH_SECRETS = """\
unset LISTEN_FDS LISTEN_FDNAMES LISTEN_PID LISTEN_PIDFDID
set -a
eval "$(/usr/bin/cat <&3 || echo exit 1)"
exec "$@" 3<&-
"""
CHUNK_BYTES = 3 * 2**20
# The shortest and longest pause between progress events. Sending an event fails if the operator has disconnected, so
# the longest pause also limits how long a build continues after that.
MIN_REPORT_INTERVAL_S, MAX_REPORT_INTERVAL_S = 0.5, 5.0
# How many of a failed command's last lines are shown. npm prints about 25 more lines after the cause of an error.
ERROR_LINE_COUNT = 40
SANDBOX_PROPERTIES = (
    *("MountAPIVFS=yes", "PrivateTmp=yes", "PrivateDevices=yes", "NoNewPrivileges=yes", "CapabilityBoundingSet="),
    *("ProtectProc=invisible", "ProtectControlGroups=yes", "ProtectKernelTunables=yes", "RestrictSUIDSGID=yes"),
    *("PrivateIPC=yes", "TemporaryFileSystem=/dev/shm:mode=1777"),
)
# The services that customers use take priority over a build.
RESOURCE_PROPERTIES = (*LOW_PRIORITY_PROPERTIES, "OOMScoreAdjust=900", "MemoryMax=70%")
TAR = ("tar", "--create", "--hard-dereference", "--owner=0", "--group=0", "--numeric-owner")
SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


def answer(request: BuildRequest) -> Data:
    """Build a release or its dependencies, and stream the results back. Raises HostError.

    The request has the fields of a `Recipe`. Among them, ``install`` and ``finish`` are the shell commands that build
    the dependencies and the release, and ``on_server`` means that they build an image. It also has:
    - ``user_id``, ``rules``: the user and group ID of the build commands, and the firewall's rules for that ID.
    - ``outputs``: what to build: "dependencies", "release" or both.
    - ``release_dir``, ``dependencies_dir``: the directories in which servers keep the release and its dependencies.
    - ``known_pieces``: the pieces of the release that need not be sent back.
    - ``pieces``: the names of the source's pieces, by path. The rest of the source arrives on standard input.
    - ``source``: a path on this server. The folder `PIECES` beside that path already holds the source's pieces.
    """
    files.make_folder(FOLDER, 0o700, 0, 0)
    with receive_stdin(FOLDER, request["size_bytes"]) as source, ExitStack() as stack:
        try:
            # Wait briefly: an earlier build whose operator has disconnected ends within seconds.
            stack.enter_context(hold_lock(FOLDER / "lock", 2 * MAX_REPORT_INTERVAL_S))
        except LockBusyError:
            raise HostError("another release is being built on this host") from None
        # Stop a build that a disconnected operator left running.
        run(["systemctl", "stop", f"{UNIT}.service"])
        files.make_folder(SECRETS_FILE.parent, 0o700, 0, 0)
        files.replace(SECRETS_FILE, request["secret_variables"].encode(), 0o600)
        try:
            with firewall_rules(request["rules"]):
                run_recipe(request, source)
        finally:
            files.remove(SECRETS_FILE.parent)
    return {}


@contextmanager
def firewall_rules(rules: str) -> Iterator[None]:
    """Keep the table `BUILD_TABLE` in force while the block runs. Raises HostError."""
    ensure_packages(["nftables"], masked=False)
    commands.run(["nft", "--file=-"], NFT_TIMEOUT_S, stdin_data=rules.encode()).stdout_or_raise()
    try:
        yield
    finally:
        run(["nft", "delete", "table", "inet", BUILD_TABLE])


def run_recipe(request: BuildRequest, source: IO[bytes]) -> None:
    """Build the requested ``outputs``, and send them to the operator. Raises HostError."""
    if request["on_server"]:
        ensure_packages(request["packages"])
        build_release(image_build.prepare_root(FOLDER / "server", request), None, request, source)
        return
    root = ensure_build_root(request["packages"], request["home"], request["user_id"])
    dependencies_dir = path_in_root(root, request["dependencies_dir"]) if request["install"] else None
    if dependencies_dir and (unfinished_marker(dependencies_dir).exists() or not dependencies_dir.exists()):
        install_dependencies(root, dependencies_dir, request)
    if dependencies_dir and "dependencies" in request["outputs"]:
        send_directory("dependencies", dependencies_dir, excluded_names=())
    if "release" in request["outputs"]:
        build_release(root, dependencies_dir, request, source)


def ensure_packages(packages: list[str], *, masked: bool = True) -> None:
    """Install packages on this server, by default with their services masked. Raises HostError."""
    apt.install(read_ledger(), [{"key": f"package:{name}", "name": name, "masked": masked} for name in packages])


def ensure_build_root(packages: list[str], releases_dir: str, user_id: int) -> Path:
    """Return a Debian root directory with the given packages; it is recreated every two weeks. Raises HostError.

    Each application has its own root, so that its files cannot get into the release of another application. The
    application is identified by ``releases_dir``, the directory in which servers keep its releases.
    """
    root = FOLDER / hashlib.sha256(" ".join((releases_dir, *packages)).encode()).hexdigest()[:12]
    for unfinished_root in FOLDER.glob("*.new"):
        # If the creation of a root was interrupted, the kernel's file systems are still mounted inside it.
        mounts = [line.split()[1] for line in Path("/proc/self/mounts").read_text().splitlines()]
        for mount_point in reversed([mount for mount in mounts if mount.startswith(f"{unfinished_root}/")]):
            run_checked(["umount", "--lazy", mount_point])
        files.remove(unfinished_root)
    home = path_in_root(root, BUILD_HOME)
    if root.exists() and (time.time() - root.stat().st_mtime > MAX_ROOT_AGE_S or home.lstat().st_uid != user_id):
        # Rename it first: a partly removed root must not be mistaken for a fresh one.
        files.move(root, root.with_suffix(".new"))
        files.remove(root.with_suffix(".new"))
    if not root.exists():
        emit_event(
            event="note",
            text=f"creating a Debian build root with {', '.join(packages) or 'no extra packages'} (once)",
        )
        ensure_packages(["mmdebstrap"])
        new_root = root.with_suffix(".new")
        codename = platform.freedesktop_os_release()["VERSION_CODENAME"]
        apt_dir = Path("/etc/apt")
        # The pattern matches *.list and *.sources.
        apt_sources = [apt_dir / "sources.list", *sorted((apt_dir / "sources.list.d").glob("*.[ls]*"))]
        apt_settings = run_checked(["apt-config", "dump"]).splitlines()
        mirror_settings = [line for line in apt_settings if "::Proxy" in line or "::Check-Valid-Until" in line]
        options = ["--variant=minbase", f"--include={','.join(['ca-certificates', *packages])}"]
        options += [f"--aptopt={setting}" for setting in mirror_settings]
        mirrors = [str(path) for path in apt_sources if path.is_file() and path.read_text().strip()]
        run_with_progress(["mmdebstrap", *options, codename, str(new_root), *mirrors], "creating the build root")
        files.make_folder(path_in_root(new_root, BUILD_HOME), 0o755, user_id, user_id)
        files.move(new_root, root)
    # systemd looks the user up on the server, and programs such as npm do so in the build root.
    for system_root in ("/", root):
        user_line = f'u holdfast-build-{user_id} {user_id} "Holdfast builds" {BUILD_HOME}'
        run_checked(["systemd-sysusers", f"--root={system_root}", "--inline", user_line])
    # Use the server's settings for name resolution, trusted CAs and package sources.
    for path in ("/etc/resolv.conf", "/etc/ssl/certs/ca-certificates.crt", "/etc/pip.conf", "/etc/npmrc"):
        if files.is_file(Path(path)):
            with files.open_for_reading(Path(path)) as file:
                files.replace(path_in_root(root, path), file.read(), 0o644)
    return root


def user_sandbox(user_id: int) -> tuple[str, ...]:
    """Return the arguments of systemd-run that come before a command in the build root."""
    return (f"--uid={user_id}", f"--gid={user_id}", *(f"--property={each}" for each in SANDBOX_PROPERTIES), "--")


def path_in_root(root: Path, path: str) -> Path:
    """Return the location on this server of a path inside the build root."""
    return root / path.lstrip("/")


def install_dependencies(root: Path, dependencies_dir: Path, request: BuildRequest) -> None:
    """Install the application's dependencies, completely or not at all. Raises HostError."""
    files.remove(dependencies_dir)
    oldest_first = sorted(dependencies_dir.parent.glob("*/"), key=lambda path: path.stat().st_mtime)
    # Keep one set fewer than the limit, to make room for the new set.
    for old_dir in oldest_first[: -(DEPENDENCIES_KEPT - 1)]:
        files.replace(unfinished_marker(old_dir), "")
        files.remove(old_dir)
        files.remove(unfinished_marker(old_dir))
    # Install in place instead of moving afterwards: installed programs contain their own path.
    files.replace(unfinished_marker(dependencies_dir), "")
    try:
        files.make_folder(dependencies_dir, 0o755, 0, 0)
        for name, text in request["inputs"].items():
            files.replace(dependencies_dir / name, text.encode(), 0o644)
        chown_tree(dependencies_dir, request["user_id"])
        sandbox = user_sandbox(request["user_id"])
        run_build_commands(root, request["dependencies_dir"], request["install"], {"PATH": SYSTEM_PATH}, sandbox)
        check_build_output(dependencies_dir)
    except BaseException:
        files.remove(dependencies_dir)
        files.remove(unfinished_marker(dependencies_dir))
        raise
    files.flush(dependencies_dir)
    files.remove(unfinished_marker(dependencies_dir))


def unfinished_marker(folder: Path) -> Path:
    """Return the path of the marker file that exists while a directory is incomplete."""
    return folder.with_name(f"{folder.name}.unfinished")


def build_release(root: Path, dependencies_dir: Path | None, request: BuildRequest, source: IO[bytes]) -> None:
    """Run the release's build commands in its directory, and send the result. Raises HostError."""
    release_dir = path_in_root(root, request["release_dir"])
    files.remove(release_dir)
    files.make_folder(release_dir, 0o755, 0, 0)
    try:
        unpack_source(source, request["pieces"], Path(request["source"]).with_name(PIECES), release_dir)
        links = [entry.name for entry in dependencies_dir.iterdir() if entry.is_dir()] if dependencies_dir else []
        for name in links:
            files.link(release_dir / name, f"{request['dependencies_dir']}/{name}")
        if request["on_server"]:
            for name, text in request["inputs"].items():
                files.replace(release_dir / name, text.encode(), 0o644)
            # With the archive's year 1970, browsers would keep an image's pages for years, and zip refuses the files.
            touch_tree(release_dir, int(time.time()))
            sandbox, bin_dirs = image_build.sandbox(request, BUILD_HOME), []
        else:
            sandbox = user_sandbox(request["user_id"])
            bin_dirs = [f"{request['release_dir']}/{folder}" for folder in (".venv/bin", "node_modules/.bin")]
        chown_tree(release_dir, request["user_id"])
        environment = request["environment"] | {"PATH": ":".join((*bin_dirs, SYSTEM_PATH))}
        # An image's commands are Holdfast's own, and would mean nothing to the operator.
        label = "building the image" if request["on_server"] else ""
        run_build_commands(root, request["release_dir"], request["finish"], environment, sandbox, label)
        send_release(release_dir, links, request["known_pieces"])
    finally:
        files.remove(release_dir)


def unpack_source(source: IO[bytes], pieces_by_path: dict[str, str], pieces_dir: Path, release_dir: Path) -> None:
    """Unpack the archive ``source`` into ``release_dir``, and add the contents of its pieces. Raises HostError.

    The pieces are copied, so they stay in ``pieces_dir`` for the next build. All other pieces there are removed.
    """
    with tarfile.open(fileobj=source) as tar:
        extract_with_bundles(tar, release_dir, pieces_by_path, pieces_dir)
    for name, piece in pieces_by_path.items():
        if not name.startswith(BUNDLES):
            files.copy(pieces_dir / piece, release_dir / name)
    for unused_piece in set(pieces_dir.glob("*")) - {pieces_dir / piece for piece in pieces_by_path.values()}:
        files.remove(unused_piece)


def send_release(release_dir: Path, excluded: Iterable[str], known_pieces: Iterable[str]) -> None:
    """Send the built release, and then its pieces except for ``known_pieces``. Raises HostError."""
    # Use a separate folder: never write where the untrusted commands have run.
    with files.temporary_folder(FOLDER) as work_dir:
        piece_paths = split_into_pieces(release_dir, work_dir)
        piece_index = {
            name: piece_name(files.digest_of(path), path.lstat().st_mode) for name, path in piece_paths.items()
        }
        files.replace(work_dir / PIECES, json.dumps(piece_index).encode(), 0o644)
        send_directory("release", release_dir, (*excluded, *piece_paths), work_dir / PIECES)
        path_by_piece = {piece: piece_paths[name] for name, piece in piece_index.items()}
        for piece in sorted(path_by_piece.keys() - set(known_pieces)):
            with files.temporary_folder(FOLDER) as piece_dir:
                files.hard_link(piece_dir / piece, path_by_piece[piece])
                send_directory(piece, piece_dir, excluded_names=())


def split_into_pieces(release_dir: Path, folder: Path) -> dict[str, Path]:
    """Move a release's small files into bundles in ``folder``. Raises HostError.

    Returns all pieces (bundles and large files) as {path within the release: current path on this server}.
    """
    sizes = {str(path.relative_to(release_dir)): status.st_size for path, status in check_build_output(release_dir)}
    piece_paths = {name: release_dir / name for name, size in sizes.items() if size >= LARGE_BYTES}
    for name, members in group_into_bundles(sizes).items():
        piece_paths[name] = folder / Path(name).name
        inputs = (f"--directory={release_dir}", "--null", "--files-from=-")
        argv = [*TAR, f"--file={piece_paths[name]}", "--mtime=@0", *inputs]
        if not (result := commands.run(argv, TIMEOUT_S, stdin_data=b"\0".join(map(os.fsencode, members)))).ok:
            raise HostError(f"the build output could not be bundled ({result.failure})")
        for member in members:
            files.discard(release_dir / member)
    return piece_paths


def check_build_output(folder: Path) -> list[tuple[Path, os.stat_result]]:
    """Check the files that the build commands left in a directory; return the path and status of each.

    Raises HostError if they cannot form a release.
    """
    if os.path.lexists(folder / PIECES):
        raise HostError(
            f"the build created {PIECES} in {folder}. That name is reserved for Holdfast's index of large files, "
            "so the build was discarded. Find out which command or package created it, and why; "
            f"if it is harmless, remove it in the last build command: rm -r {PIECES}"
        )
    paths = sorted(Path(parent) / name for parent, _, names in os.walk(folder) for name in names)
    statuses = ((path, path.lstat()) for path in paths)
    entries = [(path, status) for path, status in statuses if not stat.S_ISLNK(status.st_mode)]
    for path, status in entries:
        if not stat.S_ISREG(status.st_mode):
            problem = f"the build left {str(path.relative_to(folder))!r}, which is a pipe, socket or device"
            raise HostError(f"{problem}: remove it in the last build command")
    size_bytes, free_bytes = sum(status.st_size for _, status in entries), shutil.disk_usage(folder).free
    if size_bytes > free_bytes:
        largest_path, _ = max(entries, key=lambda entry: entry[1].st_size)
        largest = str(largest_path.relative_to(folder))
        sizes = f"{size_bytes / 1e9:.1f} GB, but only {free_bytes / 1e9:.1f} GB are free"
        raise HostError(f"the build output needs {sizes}; the largest file is {largest!r}")
    return entries


def run_build_commands(
    root: Path, folder: str, shell_commands: list[str], environment: Data, sandbox: Sequence[str], label: str = ""
) -> None:
    """Run shell commands in sequence in a directory of the build root. Raises HostError at the first that fails.

    ``sandbox`` has the last arguments of systemd-run before the command. They determine its user.
    With a ``label``, the commands are not shown, and an error has the label in their place.
    """
    properties = [f"RootDirectory={root}", f"WorkingDirectory={folder}", f"OpenFile={SECRETS_FILE}:secrets:read-only"]
    variables = {"LANG": "C.UTF-8", **environment, "HOME": BUILD_HOME}
    argv = ["systemd-run", f"--unit={UNIT}", "--quiet", "--collect", "--wait", "--pipe", "--expand-environment=no"]
    argv += [f"--property={setting}" for setting in (*properties, *RESOURCE_PROPERTIES)]
    argv += [f"--setenv={name}={text}" for name, text in variables.items()]
    argv += [*sandbox, "/bin/sh", "-ec", WITH_SECRETS, "build"]
    for command in shell_commands:
        if not label:
            emit_event(event="note", text=command)
        run_with_progress([*argv, "/bin/sh", "-ec", command], label or command)


def run_with_progress(argv: list[str], label: str) -> None:
    """Run a command, reporting the lines that it prints as progress. Raises HostError if it fails.

    If the operator disconnects, the command is stopped, and the next build starts over.
    """
    try:
        with commands.spawn(argv, TIMEOUT_S, stderr=commands.STDOUT) as process:
            last_lines = report_progress(process)
            process.wait()
    except BaseException:
        run(["systemctl", "stop", f"{UNIT}.service"])
        raise
    if process.returncode:
        output = "\n".join(f"  {line}" for line in last_lines)
        raise HostError(f"{label} failed (exit code {process.returncode}):\n{output}{_advise(label, output)}")


def _advise(label: str, output: str) -> str:
    """Return a line with the likely cause of a failed build; "" if its output shows none."""
    if "pinging container registry" in output:
        return (
            "\nlikely cause: this server cannot reach the registry; check its DNS and its access to the internet, "
            "or name a mirror in its /etc/containers/registries.conf"
        )
    if "pip install" in label and "subprocess-exited-with-error" in output and "git clone" not in output:
        return (
            f"\nlikely cause: a package has no wheel for the servers' Python {platform.python_version()}; raise its "
            "version, list what it needs to compile under `build_packages`, or use an `image` with an older Python"
        )
    return ""


def report_progress(process: "subprocess.Popen[bytes]") -> deque[str]:
    """Report a command's latest line periodically until its output ends, and return the last lines."""
    last_lines: deque[str] = deque(maxlen=ERROR_LINE_COUNT)
    reported_s, started_s = 0.0, time.monotonic()
    for line in commands.follow_output(process, MAX_REPORT_INTERVAL_S):
        if line:
            last_lines.append(line)
        if time.monotonic() - reported_s > MIN_REPORT_INTERVAL_S:
            reported_s = time.monotonic()
            # Send the whole line: a truncated secret would escape redaction.
            latest_line = last_lines[-1] if last_lines else ""
            emit_event(event="progress", text=f"{reported_s - started_s:.0f} s  {latest_line}".rstrip())
    return last_lines


def send_directory(name: str, folder: Path, excluded_names: Iterable[str], first_file: Path | None = None) -> None:
    """Send a directory as a compressed tar archive, one chunk per event. Raises HostError.

    ``first_file`` is an additional file, which is put at the start of the archive.
    """
    argv = [*TAR, "--use-compress-program=gzip -1", "--sort=name", "--no-wildcards"]
    argv += [f"--directory={first_file.parent}", f"./{first_file.name}"] if first_file else []
    argv += [f"--directory={folder}", *(f"--exclude=./{entry}" for entry in excluded_names), "."]
    with commands.spawn(argv, TIMEOUT_S, stderr=None) as process:
        assert process.stdout
        while data := process.stdout.read(CHUNK_BYTES):
            emit_event(event="data", part=name, data=base64.b64encode(data).decode())
        process.wait()
    if process.returncode:
        raise HostError(f"the build output could not be packed (exit code {process.returncode})")
