"""Find the services that still run old code after an update, and decide whether the host must reboot.

`needrestart -b` is not used. It needs Perl, and it hooks into apt, so one changed setting could make it restart a
database without a health gate. Using it would also save little code, because we would have to work around its own
list of exclusions and its comparison of kernels by version.
"""

import re
from contextlib import suppress
from pathlib import Path

from holdfast.host import commands

from .state import COMMAND_TIMEOUT_S, log_progress

RESTART_TIMEOUT_S = 600.0
# Matches a line of /proc/PID/maps for executable code whose file below /usr has been replaced or deleted.
_DELETED_MAPPING = re.compile(r"^\S+ ..x. .* /usr/.* \(deleted\)$", re.MULTILINE)
_SERVICE = re.compile(r"/system\.slice/(?:[^/\n]+\.slice/)*([^/\n]+\.service)")
# The name prefixes of services that need a reboot instead of a restart. A restart would disconnect their clients or
# the network, or would repeat the machine's initial setup.
_UNSAFE_TO_RESTART = ("dbus", "systemd-logind", "networking", "ifup@", "NetworkManager", "cloud-", "rc-local")


def find_outdated_services() -> tuple[str, ...]:
    """Return all services on the host that run a program or library which has been replaced or deleted."""
    services = set()
    for process in Path("/proc").glob("[0-9]*"):
        # The process may have exited.
        with suppress(OSError):
            service = _SERVICE.search((process / "cgroup").read_text())
            if service and _DELETED_MAPPING.search((process / "maps").read_text(errors="replace")):
                services.add(service[1])
    return tuple(sorted(name for name in services if not name.startswith("holdfast-patch")))


def reboot_reason() -> str:
    """Return the reason why the host must reboot; "" if it need not."""
    result = commands.systemctl("show", "--timestamp=unix", "--value", "--property=UserspaceTimestamp")
    boot_time = result.stdout_or_raise()
    # Look for a kernel or initrd that has changed since the boot. Comparing kernel versions would miss new microcode,
    # which changes only the initrd. And a host that is set to boot an older kernel would reboot at every patch.
    for path in (*Path("/boot").glob("vmlinu[xz]-*"), *Path("/boot").glob("initrd.img-*")):
        if path.lstat().st_ctime > float(boot_time.strip().removeprefix("@")):
            return f"{path} has changed since the last boot"
    if Path("/run/reboot-required").exists():
        return "a package requires it"
    unsafe_names = [name for name in find_outdated_services() if name.startswith(_UNSAFE_TO_RESTART)]
    return f"{unsafe_names[0]} runs outdated code and cannot be restarted safely" if unsafe_names else ""


def restart_outdated() -> str:
    """Restart the services that run old code. Return why a reboot is still needed, or "". Raises HostError."""
    if _DELETED_MAPPING.search(Path("/proc/1/maps").read_text(errors="replace")):
        commands.output(("systemctl", "daemon-reexec"), COMMAND_TIMEOUT_S)
    if names := find_outdated_services():
        log_progress(f"restarting {', '.join(names)}")
        commands.output(("systemctl", "try-restart", "--", *names), RESTART_TIMEOUT_S)
    return next((f"{name} still runs outdated code" for name in find_outdated_services()), "")
