"""The computer that hosts the lab: running commands, locking, and checking the prerequisites."""

import fcntl
import os
import platform
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from holdfast.host.waiting import holds_within
from holdfast.ssh.local import command_environment
from holdfast.testing.lab.plan import LabError

STATE = Path("/var/lib/holdfast")
LABS = STATE / "labs"
IMAGES = STATE / "images"
LOCKS = STATE / "locks"

# The Debian package of each program that the lab calls.
PROGRAMS = {
    "systemd-nspawn": "systemd-container",
    "mmdebstrap": "mmdebstrap",
    "ip": "iproute2",
    "nft": "nftables",
    "mount": "mount",
    "nsenter": "util-linux",
    "unshare": "util-linux",
    "setpriv": "util-linux",
    "setsid": "util-linux",
}
KEYRING = Path("/usr/share/keyrings/debian-archive-keyring.gpg")
# The prefix that runs a command in a private mount namespace, which ends with the command.
PRIVATE_MOUNTS = ("unshare", "--mount", "--propagation", "private", "--")

# The start of a script that runs in a private mount namespace. It mounts cgroup v2 at /sys/fs/cgroup, because some
# computers mount it elsewhere or not at all. Mount options such as nsdelegate apply to the whole system, so the
# script keeps the options of any existing cgroup v2 mount.
MOUNT_CGROUPS = """
set -eu
if [ ! -w /sys/fs/cgroup/cgroup.subtree_control ]; then
  options=$(awk '$3 == "cgroup2" { print $4 ","; exit }' /proc/mounts)
  while umount -l /sys/fs/cgroup 2>/dev/null; do :; done
  mount -t cgroup2 -o "${options}rw" cgroup2 /sys/fs/cgroup
fi
"""
CGROUPS = Path("/sys/fs/cgroup")
INTERFACES_DIR = Path("/sys/class/net")
# An nftables table that tests whether the kernel supports the `fib` expression. The machines' firewall needs that
# expression, and some WSL kernels lack it.
FIREWALL_PROBE = """table inet holdfast_probe {
  chain prerouting { type filter hook prerouting priority raw; fib saddr . iif oif missing drop; }
}
"""
APPARMOR_PROFILES = Path("/sys/kernel/security/apparmor/profiles")
# Debian or Ubuntu ships AppArmor profiles for these programs. The profiles deny the paths that Holdfast configures.
ENGINES_WITH_PROFILES = ("mariadbd", "php-fpm")
NEEDS_LINUX = "a lab needs Linux: run it in a virtual machine with Debian 13"
START_TIMEOUT_S, POLL_S = 20.0, 0.02

# A function that shows a progress message to the user.
Say = Callable[[str], None]


def run(argv: Sequence[str], stdin: str = "") -> str:
    """Run a command on this computer and return its stdout. Raises LabError with its error output if it fails."""
    result = run_unchecked(argv, stdin)
    if result.returncode != 0:
        error_text = (result.stderr or result.stdout).strip() or f"exit code {result.returncode}"
        raise LabError(f"`{' '.join(argv[:4])}` failed: {error_text}")
    return result.stdout


def run_unchecked(argv: Sequence[str], stdin: str = "") -> subprocess.CompletedProcess[str]:
    """Run a command on this computer without checking its exit code. Raises LabError if the program is missing."""
    try:
        return subprocess.run(
            argv, input=stdin, capture_output=True, text=True, env=command_environment(), check=False
        )
    except FileNotFoundError:
        raise LabError(f"this computer has no `{argv[0]}` command") from None


def detach(argv: Sequence[str]) -> None:
    """Start a process that outlives this one and does not receive Ctrl-C from the terminal."""
    subprocess.run(
        ["setsid", "--fork", *argv],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        cwd="/",
        env=command_environment(),
        check=True,
    )


def start_daemon(argv: Sequence[str], is_ready: Callable[[], object], description: str) -> None:
    """Start a process with `detach` and wait until ``is_ready()`` is true. Raises LabError.

    Nothing is started if ``is_ready()`` is true already. ``description`` names the process in the error message.
    """
    if not is_ready():
        detach(argv)
        if not holds_within(is_ready, START_TIMEOUT_S, POLL_S):
            raise LabError(f"{description} did not start within {START_TIMEOUT_S:g} s")


def script_argv(script: str, *arguments: str) -> tuple[str, ...]:
    """Return the command that runs a shell script with ``arguments`` as ``$1`` and so on."""
    return ("sh", "-c", script, "holdfast-lab", *arguments)


def isolated_argv(script: str, *arguments: str) -> tuple[str, ...]:
    """Return the command that runs a shell script as `script_argv` does, but in a private mount namespace."""
    return (*PRIVATE_MOUNTS, *script_argv(script, *arguments))


def module_argv(module: str, *arguments: str) -> tuple[str, ...]:
    """Return the command that runs a module of the lab as a program."""
    return (sys.executable, "-I", "-m", f"holdfast.testing.lab.{module}", *arguments)


def run_main(main: Callable[[Sequence[str]], str | None]) -> None:
    """Run the ``main`` function of a lab module: print its result, or exit with the message of its LabError."""
    try:
        print(main(sys.argv[1:]) or "", end="")
    except LabError as error:
        sys.exit(str(error))


def find_program(name: str) -> str | None:
    """Return the path of a program on this computer, or None if it is not installed."""
    return shutil.which(name, path=command_environment()["PATH"])


def is_systemd_host() -> bool:
    """Return whether this computer's PID 1 is systemd."""
    return Path("/run/systemd/system").is_dir()


def lab_obstacle() -> str | None:
    """Return the reason why this computer cannot run a lab, or None if it can."""
    if platform.system() != "Linux":
        return NEEDS_LINUX
    if os.geteuid() != 0:
        return "a lab needs root: run the same command with sudo"
    missing_packages = sorted({PROGRAMS[name] for name in PROGRAMS if not find_program(name)})
    if not KEYRING.exists():
        missing_packages.append("debian-archive-keyring")
    if missing_packages and find_program("apt-get"):
        return f"programs are missing: run apt-get install {' '.join(missing_packages)}"
    if missing_packages:
        return (
            f"programs are missing: install the equivalents of Debian's {', '.join(missing_packages)}, "
            "or use a virtual machine with Debian 13"
        )
    probe = run_unchecked([*PRIVATE_MOUNTS, "true"])
    if probe.returncode != 0:
        return f"root cannot create mount namespaces here ({probe.stderr.strip()}): use a real or virtual machine"
    return None


def require_firewall_features() -> None:
    """Raise LabError if this computer's kernel, which the machines share, cannot load their firewall."""
    probe = run_unchecked(["nft", "--check", "-f", "-"], FIREWALL_PROBE)
    if probe.returncode != 0:
        first_error = probe.stderr.partition("\n")[0]
        raise LabError(
            f"this computer's kernel cannot run the machines' firewall ({first_error}): "
            "update it, or use a virtual machine with Debian 13"
        )


def confined_engines() -> list[str]:
    """Return the engines that an AppArmor profile confines on this computer, and therefore in the machines too."""
    try:
        profiles = APPARMOR_PROFILES.read_text().splitlines()
    except OSError:
        return []
    enforced = [Path(profile.split()[0]).name for profile in profiles if profile.endswith(" (enforce)")]
    return [name for name in enforced if name in ENGINES_WITH_PROFILES]


def require_linux() -> None:
    """Raise LabError if this computer runs another operating system."""
    if platform.system() != "Linux":
        raise LabError(NEEDS_LINUX)


def require_lab() -> None:
    """Raise LabError if this computer cannot run a lab."""
    if obstacle := lab_obstacle():
        raise LabError(obstacle)


@contextmanager
def locked(name: str, say: Say) -> Iterator[None]:
    """Hold the lock `name` during the block. The kernel releases it even if this process is killed."""
    path = LOCKS / name
    descriptor = _acquire_lock(path, say)
    try:
        yield
    finally:
        path.unlink(missing_ok=True)
        os.close(descriptor)


def is_lock_held(name: str) -> bool:
    """Return whether a running process holds the lock `name`."""
    try:
        with (LOCKS / name).open() as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except FileNotFoundError:
        return False
    except BlockingIOError:
        return True
    return False


def _acquire_lock(path: Path, say: Say) -> int:
    # Only root may enter the state directory. The machines' disks in it hold secrets, and also setuid programs that
    # are unsafe outside a machine.
    STATE.mkdir(mode=0o700, parents=True, exist_ok=True)
    path.parent.mkdir(exist_ok=True)
    while True:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            say(f"waiting for another holdfast command to finish with the {path.name}")
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        if _is_same_file(path, descriptor):
            return descriptor
        os.close(descriptor)


def _is_same_file(path: Path, descriptor: int) -> bool:
    """Return False if the previous holder removed the lock file while this process waited for it."""
    try:
        return path.stat().st_ino == os.fstat(descriptor).st_ino
    except FileNotFoundError:
        return False
