"""Check that a server meets the basic requirements for running Holdfast's Python code.

The check is a shell script, because the server's Python may be too old or missing.
"""

import time
from collections.abc import Iterator
from dataclasses import dataclass

from holdfast.common.debian import Debian
from holdfast.common.finding import Finding
from holdfast.core.contract.probes import Output
from holdfast.core.preflight.findings import Check, refusal, warning
from holdfast.ssh.connection import Wire, WireError

# The required programs, each with the package that provides it.
PROGRAMS = {"python3": "python3", "ip": "iproute2", "apt-get": "apt"}
SCRIPT = f"""
echo "now=$(date +%s.%N)"
[ ! -r /etc/os-release ] || . /etc/os-release
echo "id=$ID"
echo "codename=$VERSION_CODENAME"
echo "name=$PRETTY_NAME"
[ ! -d /run/systemd/system ] || echo systemd=yes
for program in {" ".join(PROGRAMS)}; do
    ! command -v "$program" > /dev/null || echo "$program=yes"
done
echo "python=$(python3 -I -S -c 'import asyncio, json, sys; print(sys.version_info >= (3, 11))' 2> /dev/null)"
"""
TIMEOUT_S = 120.0
CLOCK_WARN_S = 2.0
# A server whose clock is off by more than this is refused. apt rejects package lists that seem to be dated in the
# future, and engines reject certificates that seem to be not yet valid.
CLOCK_MAX_S = 3600.0


@dataclass(frozen=True, slots=True)
class SystemInfo:
    """The output of `SCRIPT`, with the script's start and end times according to this computer's clock."""

    output: Output
    started_s: float
    ended_s: float

    @property
    def values(self) -> dict[str, str]:
        """The printed values, by key."""
        return dict(line.split("=", 1) for line in self.output.stdout.splitlines() if "=" in line)


async def fetch_system_info(wire: Wire) -> SystemInfo:
    """Run `SCRIPT` on a server to identify its system. Raises WireError."""
    started_s = time.time()
    return SystemInfo(await wire.run(("sh", "-c", SCRIPT), timeout_s=TIMEOUT_S), started_s, time.time())


async def explain_failure(host: str, wire: Wire, debian: Debian) -> None:
    """Look for the cause of a failed request to a server.

    Raises WireError with an explanation if the server lacks a basic requirement. Otherwise it returns, and the caller
    reports the original error.
    """
    try:
        system_info = await fetch_system_info(wire)
    except WireError:
        return
    # Without any output there is nothing to explain, so the original error stands.
    has_output = system_info.output.stdout or system_info.output.stderr
    if has_output and (finding := check_usable(host, system_info, debian)):
        raise WireError(f"{host}: {finding.message}; {finding.remedy}")


def check_usable(host: str, system_info: SystemInfo, debian: Debian) -> Finding | None:
    """Return a finding that says why a server cannot join a cluster on ``debian``, or None if it can."""
    output, values = system_info.output, system_info.values
    if output.timed_out:
        return warning(Check.UNCHECKED, host, "it is too busy to answer", "run holdfast check servers again")
    # The script prints "now" first. If that key is missing, the script did not run at all.
    if "now" not in values:
        message = (output.stderr or output.stdout).strip()[-200:]
        remedy = "log in as root, or install sudo and let the user in `ssh.user` run all commands with NOPASSWD"
        return refusal(Check.LOGIN, host, f"commands cannot be run as root: {message}", remedy)
    reinstall = f"install Debian {debian} on it: providers offer that when you order or rebuild a server"
    # Compare the codename: a release has no number in /etc/os-release while it is "testing".
    if (values.get("id"), values.get("codename")) != ("debian", debian.codename):
        problem = f"it runs {values.get('name') or 'an unknown system'}, and this cluster needs Debian {debian}"
        return refusal(Check.SYSTEM, host, problem, f"{reinstall}. `debian` in the cluster file selects the release")
    if "systemd" not in values:
        return refusal(Check.SYSTEM, host, "it was not started by systemd", reinstall)
    if missing := [package for program, package in PROGRAMS.items() if program not in values]:
        return refusal(Check.SYSTEM, host, f"it lacks {', '.join(missing)}", f"apt-get install {' '.join(missing)}")
    if values.get("python") != "True":
        problem = "its python3 is too old, or lacks the standard library"
        return refusal(Check.SYSTEM, host, problem, "apt-get install python3; keep any other python3 off root's PATH")
    if not output.stdout.startswith("now="):
        problem = f"the output of every command begins with {output.stdout.partition('now=')[0].strip()[:80]!r}"
        return refusal(Check.LOGIN, host, problem, "make ~/.bashrc and ~/.ssh/rc print only in interactive shells")
    return None


def check_clock(host: str, system_info: SystemInfo) -> Iterator[Finding]:
    """Compare a server's clock with this computer's, allowing for the duration of the request."""
    now_s = float(system_info.values["now"])
    ahead_s, behind_s = now_s - system_info.ended_s, system_info.started_s - now_s
    if (offset_s := max(ahead_s, behind_s)) > CLOCK_WARN_S:
        problem = f"its clock is {offset_s:.0f} s {'ahead of' if ahead_s > 0 else 'behind'} this computer's"
        remedy = "correct whichever clock is wrong: timedatectl set-ntp true, or date --set"
        make_finding = refusal if offset_s > CLOCK_MAX_S else warning
        yield make_finding(Check.CLOCK, host, problem, remedy)
