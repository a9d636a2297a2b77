"""Change the mode of one application on this edge host: modes SETTINGS APP forward|hold|open

A live import, which moves a running site into the cluster, calls this program. Requests are first forwarded to the
old site, then held during the cutover, and finally the application is opened.

An application that is not open has a *mode file*. Its first line is the mode, and the rest is the page for visitors.
HAProxy reads the file for each request, so a change needs no reload. Mode files are never edited directly. They are
generated from the settings, the state of the live import, and the maintenance switches (see `maintenance.py`).
"""

import socket
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from holdfast.core.contract.hooks.modes import Mode
from holdfast.host import files, locks, records
from holdfast.host.waiting import holds_within

LOCK_TIMEOUT_S, ADMIN_TIMEOUT_S = 10.0, 1.0
# After changing to the mode "hold", wait this long for the old site to answer the requests already forwarded to it.
DRAIN_S = 1.0
CLOSED_PAGE = "<!doctype html>\n<title>Not open yet</title>\n<p>This site is not open yet.</p>\n"


@dataclass(frozen=True, slots=True)
class Application:
    """The settings of one application.

    - ``awaits_import``: the application stays closed until its data has been imported.
    - ``opened_file``: the file that a live import creates to open the application; "" without a live import.
    """

    awaits_import: bool = False
    opened_file: str = ""


@dataclass(frozen=True, slots=True)
class ModeSettings:
    """The settings of an edge host.

    - ``state_dir``: the durable folder with the maintenance switches.
    - ``modes_dir``: the durable folder with the mode files.
    - ``holds_dir``: the folder with a marker for each held application. It is empty after a boot.
    - ``peers``: the address of every other edge host, by name. ``tls_dir`` has the certificates for them.
    - ``spread_unit``: the unit that resends the switches to peers that did not answer; "" if there are no peers.
    """

    applications: dict[str, Application]
    state_dir: Path
    modes_dir: Path
    holds_dir: Path
    admin_socket: str
    peers: dict[str, str]
    port: int
    tls_dir: str
    spread_unit: str


@dataclass(frozen=True, slots=True, order=True)
class Switch:
    """An application's maintenance switch. ``page`` is "" if maintenance is off. The highest ``version`` wins."""

    version: int = 0
    page: str = ""


Switches = dict[str, Switch]


@contextmanager
def locked(settings: ModeSettings) -> Iterator[None]:
    """Keep other processes from changing switches and mode files. Raises LockBusyError."""
    with locks.hold_lock(settings.state_dir / "lock", LOCK_TIMEOUT_S):
        yield


def read_switches(settings: ModeSettings) -> Switches:
    """Return this host's maintenance switches, or {} if their file is lost; the peers then resend them."""
    return records.read_or(Switches, settings.state_dir / "switches.json", {})


def decide_mode(settings: ModeSettings, name: str, switch: Switch) -> Mode:
    """Return the mode that an application must have on this host."""
    application = settings.applications[name]
    if switch.page:
        return Mode.MAINTENANCE
    if not application.opened_file:
        return Mode.CLOSED if application.awaits_import else Mode.OPEN
    if Path(application.opened_file).exists():
        return Mode.OPEN
    return Mode.HOLD if (settings.holds_dir / name).exists() else Mode.FORWARD


def write_mode_files(settings: ModeSettings) -> None:
    """Bring all mode files up to date. The caller must hold the lock."""
    switches, contents = read_switches(settings), {}
    for name in settings.applications:
        switch = switches.get(name, Switch())
        if (mode := decide_mode(settings, name, switch)) is not Mode.OPEN:
            page = CLOSED_PAGE if mode is Mode.CLOSED else switch.page
            contents[settings.modes_dir / name] = f"{mode}\n{page}"
    for path, text in contents.items():
        if not path.exists() or path.read_bytes() != text.encode():
            files.replace(path, text)
    for path in set(settings.modes_dir.iterdir()) - set(contents):
        files.remove(path)


def ask_haproxy(settings: ModeSettings, command: str) -> str:
    """Return the answer to a command on HAProxy's admin socket; "" if HAProxy is down or does not answer."""
    with suppress(OSError), socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(ADMIN_TIMEOUT_S)
        connection.connect(settings.admin_socket)
        connection.sendall(f"{command}\n".encode())
        with connection.makefile() as answer:
            return answer.read().strip()
    return ""


def run_hook(settings: ModeSettings, name: str, mode: Mode) -> None:
    """Change the mode of an application that has a live import.

    Regardless of ``mode``, the application opens only when its ``opened_file`` exists. With `Mode.HOLD`, this
    function waits up to `DRAIN_S` until the old site has begun to answer all forwarded requests.
    """
    with locked(settings):
        if mode is Mode.HOLD:
            files.replace(settings.holds_dir / name, "")
        else:
            files.remove(settings.holds_dir / name)
        write_mode_files(settings)
    if mode is Mode.HOLD:
        query = f"show forwarded {name}"
        if not holds_within(lambda: ask_haproxy(settings, query) in ("0", ""), DRAIN_S, interval_s=0.02):
            print(f"the old site has not answered all forwarded requests within {DRAIN_S:g} s")
    elif mode is Mode.OPEN:
        # End long-lived connections such as WebSockets, which would otherwise stay with the old site for ever. Their
        # clients reconnect, and reach the new site.
        ask_haproxy(settings, f"shutdown sessions server old_{name}/streams")


if __name__ == "__main__":
    run_hook(records.read(ModeSettings, Path(sys.argv[1])), sys.argv[2], Mode(sys.argv[3]))
