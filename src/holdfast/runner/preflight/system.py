"""Whether a server can run Holdfast's requests at all. A shell asks that: its Python may be too old, or missing."""

import time
from collections.abc import Iterator
from dataclasses import dataclass

from holdfast.model.probes import Output
from holdfast.runner.preflight.findings import Check, Obstacle, refusal, warning
from holdfast.wire.base import Wire, WireError

DEBIAN, SUITE = "13", "trixie"
# Each with the package that has it.
PROGRAMS = {"python3": "python3", "ip": "iproute2", "apt-get": "apt"}
SCRIPT = f"""
echo "now=$(date +%s.%N)"
[ ! -r /etc/os-release ] || . /etc/os-release
echo "id=$ID"
echo "version=$VERSION_ID"
echo "name=$PRETTY_NAME"
[ ! -d /run/systemd/system ] || echo systemd=yes
for program in {" ".join(PROGRAMS)}; do
    ! command -v "$program" > /dev/null || echo "$program=yes"
done
echo "python=$(python3 -I -S -c 'import asyncio, json, sys; print(sys.version_info >= (3, 11))' 2> /dev/null)"
"""
TIMEOUT_S = 120.0
CLOCK_WARN_S = 2.0
# apt refuses lists from its future, and engines refuse such certificates.
CLOCK_MAX_S = 3600.0
_REINSTALL = f"install Debian {DEBIAN} on it: providers offer that when you order or rebuild a server"


@dataclass(frozen=True, slots=True)
class Greeting:
    """What `SCRIPT` printed, and when by this computer's clock it was started and had ended."""

    output: Output
    asked_s: float
    answered_s: float

    @property
    def values(self) -> dict[str, str]:
        """What it printed, by key."""
        return dict(line.split("=", 1) for line in self.output.stdout.splitlines() if "=" in line)


async def greet(wire: Wire) -> Greeting:
    """Ask a server what it is. Raises WireError."""
    asked_s = time.time()
    return Greeting(await wire.run(("sh", "-c", SCRIPT), timeout_s=TIMEOUT_S), asked_s, time.time())


async def explain_failure(host: str, wire: Wire) -> None:
    """After a request has failed: raise WireError in plain words if no request can work on that server."""
    try:
        greeting = await greet(wire)
    except WireError:
        return
    # Silence explains nothing that the first failure has not said.
    if (greeting.output.stdout or greeting.output.stderr) and (found := unusable(host, greeting)):
        raise WireError(f"{host}: {found.what}; {found.remedy}")


def unusable(host: str, greeting: Greeting) -> Obstacle | None:
    """Return why nothing else can be asked of a server."""
    output, values = greeting.output, greeting.values
    if output.timed_out:
        return warning(Check.UNCHECKED, host, "it is too busy to answer", "run holdfast preflight again")
    if "now" not in values:
        said = (output.stderr or output.stdout).strip()[-200:]
        remedy = "log in as root, or install sudo and allow ssh.user all commands with NOPASSWD"
        return refusal(Check.LOGIN, host, f"commands cannot be run as root: {said}", remedy)
    if (values.get("id"), values.get("version")) != ("debian", DEBIAN):
        what = f"it runs {values.get('name') or 'an unknown system'}, and Holdfast needs Debian {DEBIAN}"
        return refusal(Check.SYSTEM, host, what, _REINSTALL)
    if "systemd" not in values:
        return refusal(Check.SYSTEM, host, "it was not started by systemd", _REINSTALL)
    if missing := [package for program, package in PROGRAMS.items() if program not in values]:
        return refusal(Check.SYSTEM, host, f"it lacks {', '.join(missing)}", f"apt-get install {' '.join(missing)}")
    if values.get("python") != "True":
        what = "its python3 is too old, or lacks the standard library"
        return refusal(Check.SYSTEM, host, what, "apt-get install python3, and take any other one off root's PATH")
    if not output.stdout.startswith("now="):
        what = f"every command first prints {output.stdout.partition('now=')[0].strip()[:80]!r}"
        return refusal(Check.LOGIN, host, what, "let ~/.bashrc and ~/.ssh/rc print only in interactive shells")
    return None


def clock_offset(host: str, greeting: Greeting) -> Iterator[Obstacle]:
    """Compare a server's clock with this computer's. The time that the question took counts in its favour."""
    now_s = float(greeting.values["now"])
    ahead_s, behind_s = now_s - greeting.answered_s, greeting.asked_s - now_s
    if (off_s := max(ahead_s, behind_s)) > CLOCK_WARN_S:
        what = f"its clock is {off_s:.0f} s {'ahead of' if ahead_s > 0 else 'behind'} this computer's"
        remedy = "set the one that is wrong: timedatectl set-ntp true, or date --set"
        yield (refusal if off_s > CLOCK_MAX_S else warning)(Check.CLOCK, host, what, remedy)
