"""Images: the Debian root directories that the machines of a lab start from, each built once.

There is one base image. Every other one is an overlay layer on the largest image whose packages it all wants, so it
costs only the packages that are new.
"""

import hashlib
import json
import os
import selectors
import shlex
import shutil
import subprocess
import time
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from holdfast.lab.computer import IMAGES, Say, environment, held, locked
from holdfast.lab.plan import IMAGE_NAME_LENGTH, LabError, LabPlan

SUITE = "trixie"
BASE_PACKAGES = (
    "apt",
    "ca-certificates",
    "dbus",
    "iproute2",
    "openssh-server",
    "python3",
    "sudo",
    "systemd",
    "systemd-sysv",
)
# What starts by itself, as shell patterns. All other units are off: apply decides what runs, the package of an
# application may bring a service that takes another one's port, and some timers would hold apt's lock against apply.
STARTED = "ssh*|systemd-*|getty@*|remote-fs.target|dpkg-db-backup.timer|logrotate.timer|lab-writeback.timer"
HEARTBEAT_S = 5.0
NOTE = "image.json"
# What a build prints when a phase begins, and what we say.
PHASES = {
    "I: running apt-get update...": "reading the package lists",
    "I: downloading packages with apt...": "downloading the essential packages",
    "I: extracting archives...": "unpacking the essential packages",
    "I: installing essential packages...": "installing the essential packages",
    "I: installing remaining packages inside the chroot...": "downloading and installing the other packages",
    "I: installing packages...": "downloading and installing the packages",
    "I: running commands...": "building what Debian has as source only",
    "I: cleaning package lists and apt cache...": "cleaning up",
}

# Debian makes a first PostgreSQL cluster at install unless told not to beforehand.
ESSENTIAL_HOOK = """\
mkdir -p "$1/etc/postgresql-common"
echo "create_main_cluster = false" >"$1/etc/postgresql-common/createcluster.conf"
"""

# One machine's identity must not be every machine's; the lab gives each its own. They trust whom we trust.
CUSTOMIZE_HOOK = r"""set -eu
[ ! -d /usr/local/share/ca-certificates ] || cp -r /usr/local/share/ca-certificates "$1/usr/local/share/"
chroot "$1" update-ca-certificates
rm -f "$1"/etc/ssh/ssh_host_* "$1/etc/hostname" "$1/etc/resolv.conf"
: >"$1/etc/machine-id"
printf '127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\n' >"$1/etc/hosts"
printf 'LANG=C.UTF-8\n' >"$1/etc/locale.conf"
mkdir -p "$1/etc/ssh/sshd_config.d"
printf 'PasswordAuthentication no\n' >"$1/etc/ssh/sshd_config.d/10-lab.conf"
chroot "$1" systemctl --quiet enable systemd-networkd.service
"""

# A stock kernel writes dirty pages back after 30 s. That setting is the whole computer's, and not ours to change.
# Where it is longer, or writeback is off, a timer does that work: else a power cut would lose more than on a server.
WRITEBACK_HOOK = r"""set -eu
cat >"$1/usr/lib/systemd/system/lab-writeback.service" <<'END'
[Unit]
Description=Write dirty pages back, as a stock kernel does
[Service]
Type=oneshot
LogLevelMax=notice
WorkingDirectory=/proc/sys/vm
ExecCondition=sh -c '[ $$(cat dirty_expire_centisecs) -gt 3000 ] || [ $$(cat dirty_writeback_centisecs) -eq 0 ]'
ExecStart=sync --file-system /
END
cat >"$1/usr/lib/systemd/system/lab-writeback.timer" <<'END'
[Timer]
OnActiveSec=29
OnUnitActiveSec=29
OnUnitInactiveSec=29
AccuracySec=100ms
[Install]
WantedBy=timers.target
END
chroot "$1" systemctl --quiet enable lab-writeback.timer
"""

DISABLE_HOOK = f"""\
set -eu
for unit in $(chroot "$1" systemctl list-unit-files --state=enabled --no-legend | cut -d ' ' -f 1); do
  case "$unit" in
    {STARTED}) ;;
    *) chroot "$1" systemctl --quiet disable "$unit" ;;
  esac
done
"""

MMDEBSTRAP = (
    "mmdebstrap",
    "--variant=minbase",
    f"--include={','.join(BASE_PACKAGES)}",
    "--dpkgopt=path-exclude=/usr/share/man/*",
    f"--essential-hook={ESSENTIAL_HOOK}",
    *(f"--customize-hook={hook}" for hook in (CUSTOMIZE_HOOK, WRITEBACK_HOOK, DISABLE_HOOK)),
    SUITE,
)

# Arguments: where to mount the new image, overlay options, shell lines to run in it, a last hook, packages.
LAYER = r"""set -eu
root=$1 options=$2 commands=$3 hook=$4
shift 4
mount -t overlay overlay -o "$options" "$root"
mount -t proc proc "$root/proc"
mount -t sysfs -o ro sysfs "$root/sys"
cp --dereference /etc/resolv.conf "$root/etc/resolv.conf"
printf '#!/bin/sh\nexit 101\n' >"$root/usr/sbin/policy-rc.d"
chmod 755 "$root/usr/sbin/policy-rc.d"
export DEBIAN_FRONTEND=noninteractive
unset TMPDIR
echo "I: running apt-get update..."
chroot "$root" apt-get update --error-on=any
echo "I: installing packages..."
chroot "$root" apt-get install --yes --no-install-recommends -o Dpkg::Options::=--force-unsafe-io "$@"
[ -z "$commands" ] || echo "I: running commands..."
chroot "$root" sh -euc "$commands"
echo "I: cleaning package lists and apt cache..."
chroot "$root" apt-get distclean
rm "$root/usr/sbin/policy-rc.d" "$root/etc/resolv.conf"
: >"$root/etc/machine-id"
sh -c "$hook" holdfast-lab "$root"
"""

# Images that another version of this module made are not built upon.
METHOD = hashlib.sha256(json.dumps([MMDEBSTRAP, LAYER]).encode()).hexdigest()


@dataclass(frozen=True, slots=True)
class Contents:
    """What an image has beyond the base: Debian packages, and the results of shell commands."""

    packages: frozenset[str] = frozenset()
    commands: frozenset[str] = frozenset()

    @property
    def name(self) -> str:
        """The digest of everything the image is made from."""
        text = json.dumps([METHOD, sorted(self.packages), sorted(self.commands)])
        return hashlib.sha256(text.encode()).hexdigest()[:IMAGE_NAME_LENGTH]


BASE = Contents()


def contents(plan: LabPlan) -> Contents:
    """What the machines of a plan need in their image."""
    return Contents(frozenset(plan.packages) - set(BASE_PACKAGES), frozenset(map(shlex.join, plan.commands)))


def parent_of(wanted: Contents, built: Iterable[Contents]) -> Contents:
    """The image to build upon: the largest that has nothing else, for a spare package would hide a missing one."""
    fitting = [each for each in built if each.packages <= wanted.packages and each.commands <= wanted.commands]
    return max(fitting, key=lambda each: (len(each.commands), len(each.packages), each.name), default=BASE)


def layers(name: str) -> list[Path]:
    """The directories of an image as overlayfs wants them, the base last. One that was removed is still named."""
    note = IMAGES / name / NOTE
    parent = json.loads(note.read_text())["parent"] if note.exists() else ""
    return [IMAGES / name / "rootfs", *(layers(parent) if parent else ())]


def lowerdir(name: str) -> str:
    """The option of an overlay mount that has an image below it."""
    return f"lowerdir={':'.join(map(str, layers(name)))}"


def is_built(name: str) -> bool:
    """Whether all layers of an image are there."""
    return all(layer.is_dir() for layer in layers(name))


def ensure(plan: LabPlan, say: Say) -> str:
    """Build the plan's image unless it is there already; return its name. Raises LabError."""
    wanted = contents(plan)
    if not is_built(wanted.name):
        with locked("image", say):
            _remove_drafts()
            if not is_built(BASE.name):
                _build_base(say)
            if not is_built(wanted.name):
                _build_layer(wanted, parent_of(wanted, _built()), say)
    return wanted.name


def _built() -> list[Contents]:
    notes = {path.parent.name: json.loads(path.read_text()) for path in IMAGES.glob(f"*/{NOTE}")}
    found = {name: Contents(frozenset(note["packages"]), frozenset(note["commands"])) for name, note in notes.items()}
    return [each for name, each in found.items() if each.name == name and is_built(name)]


def sweep(say: Say) -> None:
    """Remove what a killed build left; a build that is alive is left alone."""
    if any(IMAGES.glob("*.tmp")) and not held("image"):
        with locked("image", say):
            _remove_drafts()


def _remove_drafts() -> None:
    for draft in IMAGES.glob("*.tmp"):
        shutil.rmtree(draft)


def _build_base(say: Say) -> None:
    say(f"building the base image of all labs: Debian {SUITE} (once; about a minute)")
    _build(BASE, "", [*MMDEBSTRAP, str(_draft(BASE) / "rootfs")], say)


def _build_layer(wanted: Contents, parent: Contents, say: Say) -> None:
    packages, commands = sorted(wanted.packages - parent.packages), sorted(wanted.commands - parent.commands)
    say(f"building the machine image: {len(packages)} of its {len(wanted.packages)} packages are new (once)")
    draft = _draft(wanted)
    for part in ("rootfs", "work", "mount"):
        (draft / part).mkdir()
        (draft / part).chmod(0o755)
    # Without these features a layer is plain files, whatever this computer's defaults are.
    plain = "index=off,metacopy=off,redirect_dir=off"
    options = f"{lowerdir(parent.name)},upperdir={draft}/rootfs,workdir={draft}/work,{plain}"
    arguments = [str(draft / "mount"), options, "\n".join(commands), DISABLE_HOOK, *packages]
    _build(wanted, parent.name, ["sh", "-c", LAYER, "holdfast-lab", *arguments], say)


def _draft(wanted: Contents) -> Path:
    place = IMAGES / f"{wanted.name}.tmp"
    place.mkdir(parents=True, exist_ok=True)
    return place


def _build(wanted: Contents, parent: str, argv: Sequence[str], say: Say) -> None:
    started, draft = time.monotonic(), _draft(wanted)
    log = draft / "build.log"
    if _follow([*_alone(), *argv], log, say) != 0:
        raise LabError(f"building the machine image failed (all of it: {log}):\n{complaints(log.read_text())}")
    note = {"parent": parent, "packages": sorted(wanted.packages), "commands": sorted(wanted.commands)}
    (draft / NOTE).write_text(json.dumps(note))
    # What is there has lost a layer below it.
    shutil.rmtree(IMAGES / wanted.name, ignore_errors=True)
    # A crash of this computer must not leave an image that looks whole and has empty files.
    os.sync()
    draft.rename(IMAGES / wanted.name)
    say(f"image built in {time.monotonic() - started:.0f} s")


def complaints(log: str) -> str:
    """The lines of a build log that say what went wrong, or its last ones when none does."""
    lines = [line[:200] for line in log.splitlines()]
    return "\n".join([f"  {line}" for line in lines if line.startswith(("E: ", "dpkg: error"))] or lines[-10:])


def _alone() -> list[str]:
    """Run in namespaces of its own that end with us: a killed build leaves no process and no mount."""
    return [
        *("setpriv", "--pdeathsig", "KILL", "--"),
        *("unshare", "--mount", "--pid", "--fork", "--kill-child=KILL", "--mount-proc", "--"),
    ]


def _follow(argv: Sequence[str], log: Path, say: Say) -> int:
    """Run a build, tell its phases and that it is still alive; return its exit code."""
    started = time.monotonic()
    phase = "starting"
    with log.open("w") as record, _spawn(argv) as process:
        for line in _lines(process):
            if line:
                record.write(f"{line}\n")
                record.flush()
            changed = PHASES.get(line)
            phase = changed or phase
            if changed or not line:
                say(f"  {time.monotonic() - started:3.0f} s  {phase}")
        return process.wait()


def _spawn(argv: Sequence[str]) -> subprocess.Popen[bytes]:
    return subprocess.Popen(
        argv,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        env=environment(),
        umask=0o022,
    )


def _lines(process: subprocess.Popen[bytes]) -> Iterator[str]:
    """The lines a command prints as they come, and an empty one whenever it was silent for a while."""
    assert process.stdout is not None
    rest = b""
    with selectors.DefaultSelector() as selector:
        selector.register(process.stdout, selectors.EVENT_READ)
        while True:
            if not selector.select(HEARTBEAT_S):
                yield ""
                continue
            chunk = os.read(process.stdout.fileno(), 65536)
            if not chunk:
                break
            *lines, rest = (rest + chunk).split(b"\n")
            yield from (text for line in lines if (text := line.decode(errors="replace").strip()))
    if rest.strip():
        yield rest.decode(errors="replace").strip()
