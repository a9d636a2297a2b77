"""Build and cache images: the Debian root directories that a lab's machines boot from.

Each release of Debian has one base image. Every other image is an overlay layer on a parent image. The parent is the
largest existing image whose packages are all needed by the new image. Only the missing packages are installed.
"""

import hashlib
import json
import os
import shlex
import shutil
import subprocess
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from holdfast.common.debian import STABLE, Debian
from holdfast.host import records
from holdfast.host.commands import DEVNULL, PIPE, STDOUT, follow_output
from holdfast.ssh.local import command_environment
from holdfast.testing.lab.computer import IMAGES, Say, is_lock_held, locked, script_argv
from holdfast.testing.lab.plan import IMAGE_NAME_LENGTH, LabError, LabPlan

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
# Shell patterns for the units that stay enabled. All others are disabled, for three reasons. `holdfast apply`
# decides what runs. An application's package may start a service on a port that another service needs. Some timers
# would hold apt's lock during an apply.
ENABLED_UNITS = "ssh*|systemd-*|getty@*|remote-fs.target|dpkg-db-backup.timer|logrotate.timer|lab-writeback.timer"
# How often the progress message is repeated while a build prints nothing.
HEARTBEAT_S = 5.0
METADATA_FILE = "image.json"
# The line that a build prints at the start of each phase, and the progress message for it.
PHASES = {
    "I: running apt-get update...": "reading the package lists",
    "I: downloading packages with apt...": "downloading the essential packages",
    "I: extracting archives...": "unpacking the essential packages",
    "I: installing essential packages...": "installing the essential packages",
    "I: installing remaining packages inside the chroot...": "downloading and installing the other packages",
    "I: installing packages...": "downloading and installing the packages",
    "I: running commands...": "building source-only Debian packages",
    "I: cleaning package lists and apt cache...": "cleaning up",
}

# The hooks below are shell scripts that run during a build, with the image's root directory as $1.
# This hook keeps Debian from creating a PostgreSQL cluster when the package is installed.
ESSENTIAL_HOOK = """\
mkdir -p "$1/etc/postgresql-common"
echo "create_main_cluster = false" >"$1/etc/postgresql-common/createcluster.conf"
"""

# Remove the host keys, host name and machine ID, which the lab creates for each machine. Also copy this computer's
# local CA certificates into the image.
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

# A stock kernel writes dirty pages back after 30 s. If this computer waits longer or never writes back, a power cut
# would lose more data than on a real server. The setting is system-wide, so the lab must not change it. Instead, on
# such a computer, a timer in the machine runs sync.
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
    {ENABLED_UNITS}) ;;
    *) chroot "$1" systemctl --quiet disable "$unit" ;;
  esac
done
"""

# Arguments: the new image's mount point, overlay options, shell commands to run in it, a final hook, packages.
LAYER_SCRIPT = r"""set -eu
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
chroot "$root" apt-get {clean}
rm "$root/usr/sbin/policy-rc.d" "$root/etc/resolv.conf"
: >"$root/etc/machine-id"
sh -c "$hook" holdfast-lab "$root"
"""

# Runs a build in namespaces that end with this process, so that the build leaves no process or mount behind.
ISOLATION_PREFIX = (
    *("setpriv", "--pdeathsig", "KILL", "--"),
    *("unshare", "--mount", "--pid", "--fork", "--kill-child=KILL", "--mount-proc", "--"),
)


def bootstrap_argv(debian: Debian) -> tuple[str, ...]:
    """Return the command that builds a base image. It ends with the codename; the caller adds the directory."""
    return (
        "mmdebstrap",
        "--variant=minbase",
        f"--include={','.join(BASE_PACKAGES)}",
        "--dpkgopt=path-exclude=/usr/share/man/*",
        # The package lists of Debian "testing" expire after a week, so apt would reject a mirror that is a snapshot.
        *(('--aptopt=Acquire::Check-Valid-Until "false"',) if debian.is_preview else ()),
        f"--essential-hook={ESSENTIAL_HOOK}",
        *(f"--customize-hook={hook}" for hook in (CUSTOMIZE_HOOK, WRITEBACK_HOOK, DISABLE_HOOK)),
        debian.codename,
    )


def _layer_script(debian: Debian) -> str:
    # The apt of Debian 12 has no command that also removes the package lists.
    return LAYER_SCRIPT.format(clean="clean" if debian is Debian.BOOKWORM else "distclean")


@dataclass(frozen=True, slots=True)
class ImageContents:
    """What an image adds to its release's base image: packages, and shell commands that run while it is built."""

    packages: frozenset[str] = frozenset()
    commands: frozenset[str] = frozenset()
    debian: Debian = STABLE

    @property
    def name(self) -> str:
        """A digest of the contents and the build scripts, so that a change to either causes a rebuild."""
        recipe = json.dumps([bootstrap_argv(self.debian), _layer_script(self.debian)])
        text = json.dumps([hashlib.sha256(recipe.encode()).hexdigest(), sorted(self.packages), sorted(self.commands)])
        return hashlib.sha256(text.encode()).hexdigest()[:IMAGE_NAME_LENGTH]

    @property
    def base(self) -> "ImageContents":
        """The base image of the same release."""
        return ImageContents(debian=self.debian)

    def includes(self, other: "ImageContents") -> bool:
        """Return whether this image has all the contents of ``other``, and so can be built as a layer on it."""
        return other.debian is self.debian and other.packages <= self.packages and other.commands <= self.commands


def required_contents(plan: LabPlan) -> ImageContents:
    """Return the contents that a plan's machines need in their image."""
    packages = frozenset(plan.packages) - set(BASE_PACKAGES)
    return ImageContents(packages, frozenset(map(shlex.join, plan.commands)), plan.debian)


def choose_parent(target: ImageContents, built: Iterable[ImageContents]) -> ImageContents:
    """Return the largest built image whose contents are a subset of ``target``.

    An image with additional packages is never used, because it could hide a component's undeclared dependency.
    """
    candidates = [target.base, *filter(target.includes, built)]
    return max(candidates, key=lambda image: (len(image.commands), len(image.packages), image.name))


def layers(name: str) -> list[Path]:
    """Return an image's layer directories in overlayfs order, base last. A listed directory may no longer exist."""
    metadata_file = IMAGES / name / METADATA_FILE
    parent = json.loads(metadata_file.read_text())["parent"] if metadata_file.exists() else ""
    return [IMAGES / name / "rootfs", *(layers(parent) if parent else ())]


def lowerdir(name: str) -> str:
    """Return the ``lowerdir`` option that mounts an overlay on top of an image."""
    return f"lowerdir={':'.join(map(str, layers(name)))}"


def is_built(name: str) -> bool:
    """Return whether all layers of an image exist."""
    return all(layer.is_dir() for layer in layers(name))


def ensure_image(plan: LabPlan, say: Say) -> str:
    """Build the plan's image unless it exists, and return its name. Raises LabError."""
    target = required_contents(plan)
    if not is_built(target.name):
        with locked("image", say):
            _remove_drafts()
            if not is_built(target.base.name):
                _build_base(target.base, say)
            if not is_built(target.name):
                _build_layer(target, choose_parent(target, _built_images()), say)
    return target.name


def _built_images() -> Iterable[ImageContents]:
    for metadata_file in IMAGES.glob(f"*/{METADATA_FILE}"):
        metadata = json.loads(metadata_file.read_text())
        debian = Debian(metadata.get("debian", Debian.TRIXIE))
        image = ImageContents(frozenset(metadata["packages"]), frozenset(metadata["commands"]), debian)
        # Skip an image that was built with other scripts: its directory's name then differs from the computed one.
        if image.name == metadata_file.parent.name and is_built(image.name):
            yield image


def clean_up_drafts(say: Say) -> None:
    """Remove the drafts (unfinished images) of interrupted builds, unless a build is running."""
    if any(IMAGES.glob("*.tmp")) and not is_lock_held("image"):
        with locked("image", say):
            _remove_drafts()


def _remove_drafts() -> None:
    for draft in IMAGES.glob("*.tmp"):
        shutil.rmtree(draft)


def _build_base(base: ImageContents, say: Say) -> None:
    say(f"building the base image of all labs: Debian {base.debian} (needed only once; takes about a minute)")
    _build(base, "", [*bootstrap_argv(base.debian), str(_make_draft_dir(base) / "rootfs")], say)


def _build_layer(target: ImageContents, parent: ImageContents, say: Say) -> None:
    packages, commands = sorted(target.packages - parent.packages), sorted(target.commands - parent.commands)
    say(f"building the machine image (only once): installing {len(packages)} of its {len(target.packages)} packages")
    draft = _make_draft_dir(target)
    for subdirectory in ("rootfs", "work", "mount"):
        (draft / subdirectory).mkdir()
        (draft / subdirectory).chmod(0o755)
    # With these features off, a layer consists of plain files, regardless of this computer's defaults.
    plain_options = "index=off,metacopy=off,redirect_dir=off"
    options = f"{lowerdir(parent.name)},upperdir={draft}/rootfs,workdir={draft}/work,{plain_options}"
    arguments = [str(draft / "mount"), options, "\n".join(commands), DISABLE_HOOK, *packages]
    _build(target, parent.name, script_argv(_layer_script(target.debian), *arguments), say)


def _make_draft_dir(target: ImageContents) -> Path:
    draft = IMAGES / f"{target.name}.tmp"
    draft.mkdir(parents=True, exist_ok=True)
    return draft


def _build(target: ImageContents, parent: str, argv: Sequence[str], say: Say) -> None:
    started_s, draft = time.monotonic(), _make_draft_dir(target)
    log = draft / "build.log"
    if _run_build([*ISOLATION_PREFIX, *argv], log, say) != 0:
        raise LabError(f"building the machine image failed (full log: {log}):\n{extract_errors(log.read_text())}")
    (draft / METADATA_FILE).write_text(json.dumps({"parent": parent, **records.dump(target)}))
    # An image of this name may exist already. That happens if one of its lower layers has gone missing.
    shutil.rmtree(IMAGES / target.name, ignore_errors=True)
    # A crash of this computer must not leave an image that looks complete but has empty files.
    os.sync()
    draft.rename(IMAGES / target.name)
    say(f"image built in {time.monotonic() - started_s:.0f} s")


def extract_errors(log_text: str) -> str:
    """Return the error lines of a build log, or its last lines if there are none."""
    lines = [line[:200] for line in log_text.splitlines()]
    error_lines = [f"  {line}" for line in lines if line.startswith(("E: ", "dpkg: error"))]
    return "\n".join(error_lines or lines[-10:])


def _run_build(argv: Sequence[str], log: Path, say: Say) -> int:
    """Run a build and return its exit code. Reports each phase, and repeats the report while the build is silent."""
    started_s, phase, environment = time.monotonic(), "starting", command_environment()
    with (
        log.open("w", buffering=1) as log_file,
        subprocess.Popen(argv, stdin=DEVNULL, stdout=PIPE, stderr=STDOUT, env=environment, umask=0o022) as process,
    ):
        for line in follow_output(process, HEARTBEAT_S):
            if line:
                log_file.write(f"{line}\n")
            if line in PHASES or not line:
                phase = PHASES.get(line, phase)
                say(f"  {time.monotonic() - started_s:3.0f} s  {phase}")
        return process.wait()
