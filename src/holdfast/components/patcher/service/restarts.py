# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""What still runs old code after an update, and whether only a reboot helps."""

import re
from contextlib import suppress
from pathlib import Path

from .host import run, say

_REPLACED = re.compile(r"^\S+ ..x. .* /usr/.* \(deleted\)$", re.MULTILINE)
_SERVICE = re.compile(r"/system\.slice/(?:[^/\n]+\.slice/)*([^/\n]+\.service)")
# A restart of these cuts off their clients or the network, or repeats the set-up of the machine.
_FRAGILE = ("dbus", "systemd-logind", "networking", "ifup@", "NetworkManager", "cloud-", "rc-local")


def outdated() -> tuple[str, ...]:
    """Return the services of the whole host that run a program or library which is no longer on the disk."""
    found = set()
    for process in Path("/proc").glob("[0-9]*"):
        # It may have ended.
        with suppress(OSError):
            service = _SERVICE.search((process / "cgroup").read_text())
            if service and _REPLACED.search((process / "maps").read_text(errors="replace")):
                found.add(service[1])
    return tuple(sorted(name for name in found if not name.startswith("holdfast-patch")))


def reboot_reason() -> str:
    """Say why the host must reboot; "" when it need not."""
    booted = run("systemctl", "show", "--timestamp=unix", "--value", "--property=UserspaceTimestamp")
    # By time, not by version: microcode comes in the initrd, and a host that is set to boot an older kernel would
    # otherwise reboot at every run.
    for path in (*Path("/boot").glob("vmlinu[xz]-*"), *Path("/boot").glob("initrd.img-*")):
        if path.lstat().st_ctime > float(booted.strip().removeprefix("@")):
            return f"{path} is new"
    if Path("/run/reboot-required").exists():
        return "a package asks for it"
    return next((f"{name} runs old files" for name in outdated() if name.startswith(_FRAGILE)), "")


def restart_outdated() -> str:
    """Restart the services that run old files; say why a reboot is needed all the same, or "". Raises Failed."""
    if _REPLACED.search(Path("/proc/1/maps").read_text(errors="replace")):
        run("systemctl", "daemon-reexec")
    if names := outdated():
        say(f"restarting {', '.join(names)}")
        run("systemctl", "try-restart", "--", *names, timeout_s=600)
    return next((f"{name} still runs old files" for name in outdated()), "")
