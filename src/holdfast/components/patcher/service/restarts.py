"""What still runs old code after an update, and whether only a reboot helps.

Not `needrestart -b`: its package brings Perl and hooks into apt, where one changed setting would restart a database
outside any gate. It also judges kernels by version and skips services by its own list, so little of this would go.
"""

import re
from contextlib import suppress
from pathlib import Path

from holdfast.host import commands

from .state import COMMAND_TIMEOUT_S, say

RESTART_TIMEOUT_S = 600.0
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
    booted = commands.systemctl("show", "--timestamp=unix", "--value", "--property=UserspaceTimestamp").checked()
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
        commands.output(("systemctl", "daemon-reexec"), COMMAND_TIMEOUT_S)
    if names := outdated():
        say(f"restarting {', '.join(names)}")
        commands.output(("systemctl", "try-restart", "--", *names), RESTART_TIMEOUT_S)
    return next((f"{name} still runs old files" for name in outdated()), "")
