"""The program that runs on the old server while its site is imported live into a cluster.

The state of the import is the *record*. The import ends with a *cutover*, which *fences* the old site (closes it to
writes) and is then committed; see `features/live_import/cutover_state.py`.

Usage: run guard|serve [HOST]|remove|reopen

- ``guard``: closes and reopens the site as the record requires; see `old_site.py`.
- ``serve``: answers requests of the cluster's hosts and of the operator. Each is a line of JSON that names a method
  of `Session` and its arguments, and gets a line with the ``result`` or an ``error``. A host's key forces
  the argument HOST, which limits the requests; see `access.py`.
- ``remove``: aborts the import unless it is committed, and undoes all changes. After a commit the site stays closed.
- ``reopen``: opens the old site again after a commit, for a return to the old server.

The old server may have Python 3.8, so this module uses nothing newer.
"""

from __future__ import annotations

import base64
import json
import pwd
import sys
import time
from dataclasses import asdict
from pathlib import Path
from typing import Any

from holdfast.features.live_import import cutover_state
from holdfast.features.live_import.cutover_state import Record
from holdfast.features.live_import.service.access import Grant, format_key_line, is_permitted
from holdfast.features.live_import.service.old_site import (
    OldSite,
    OldSiteError,
    guard,
    read_boot_id,
    run_command,
    sleep_before_polling,
    write_file,
)
from holdfast.host.listing import Entry, compute_digests, list_folder, open_file

# A file can change twice within one tick of the file system's clock, and then looks unchanged. A file that changed
# less than this long before a listing is therefore reported again by the next listing.
CLOCK_TICK_NS = 50_000_000
ABORT_TIMEOUT_S, ECHO_KEY_S = 120.0, 600.0
UNIT_TEXT = """[Unit]
Description=Holdfast: reopens this site if a cutover does not finish
# The upload folders may be mounted.
After=remote-fs.target
StartLimitIntervalSec=0

[Service]
ExecStart={python} -Xutf8 -BI {folder}/run guard
Restart=always
RestartSec=1

[Install]
WantedBy=multi-user.target
"""


class Session:
    """Handles the requests of one connection. Each public method is one kind of request."""

    def __init__(self, site: OldSite) -> None:
        self._site = site
        self._listing: dict[str, Entry] = {}
        self._listed_at_ns = 0

    def install(self, user: str, site: dict[str, Any]) -> None:
        """Store the description of the ``site``, and start the guard. The cluster's hosts log in as ``user``."""
        account = pwd.getpwnam(user)
        keys_file = f"{account.pw_dir}/.ssh/authorized_keys"
        self._site.store("setup", {**site, "keys_file": keys_file, "uid": account.pw_uid})
        unit = _unit_file(self._site)
        write_file(unit, UNIT_TEXT.format(python=sys.executable, folder=self._site.folder).encode())
        unit.chmod(0o644)
        _run("systemctl", "daemon-reload")
        _run("systemctl", "enable", unit.name)
        _run("systemctl", "restart", unit.name)
        _run("sync", "--file-system", str(unit), str(self._site.folder))

    def authorize_echo(self, public_key: str) -> None:
        """Briefly authorize a key that can only print the address from which it is used."""
        entry = format_key_line(public_key, "printenv SSH_CLIENT", time.time() + ECHO_KEY_S)
        self._site.set_keys([entry], keep_earlier=True)

    def authorize(self, grants: dict[str, Any], valid_s: float) -> None:
        """Give each host its `Grant` for a time, and revoke all other keys of this import."""
        expires_at_s, entries = time.time() + valid_s, []
        sudo = "sudo -n " if self._site.load("setup")["uid"] else ""
        for host, fields in grants.items():
            grant, command = Grant(**fields), f"{sudo}python3 -Xutf8 -BI {self._site.folder}/run serve {host}"
            entries.append(format_key_line(grant.public_key, command, expires_at_s, grant.address, grant.tunnel))
        self._site.store("access", {"grants": grants, "expires_at_s": expires_at_s})
        self._site.set_keys(entries)

    def change(self, description: str, apply: list[Any], undo: list[Any]) -> None:
        """Run the ``apply`` commands of a `SourceChange`, and store its ``undo`` commands."""
        self._site.make_change(description, apply, undo)

    def start(self) -> Record:
        """End the preparation, so that the cluster begins to replicate the site's data."""
        return self._site.update(
            lambda record: (
                record.enter(cutover_state.FOLLOWING) if record.state == cutover_state.PREPARING else record
            )
        )

    def watch(self, known: object = None, timeout_s: float = 0.0) -> Record:
        """Return the record as soon as it differs from ``known``, or at the timeout."""
        deadline_s = time.monotonic() + timeout_s
        while True:
            record = self._site.read_record()
            if json.loads(json.dumps(asdict(record))) != known or time.monotonic() >= deadline_s:
                return record
            sleep_before_polling(record)

    def begin(self, jobs: list[str], edges: list[str], pause_limit_s: float) -> Record:
        """Make sure that the guard is running, and begin a cutover."""
        _run("systemctl", "start", _unit_file(self._site).name)
        arguments = (tuple(jobs), tuple(edges), pause_limit_s, read_boot_id(), time.monotonic())
        return self._site.update(lambda record: cutover_state.begin_attempt(record, *arguments))

    def proceed(self, may_pause: bool = True) -> Record:
        """Begin to pause requests if the copies are verified, or else extend the deadline; see `cutover.proceed`."""
        return self._site.update(lambda record: cutover_state.proceed(record, may_pause, time.monotonic()))

    def vote(self, voter: str, attempt: int, state: str, failure: str = "", fence: object = None) -> Record:
        """Record that ``voter`` has finished its work for a state, or has failed; see `cutover.vote`.

        When the database job has verified its copy, it also sends ``fence``: the commands that close and reopen the
        old database.
        """

        def count_vote(record: Record) -> Record:
            if fence and (record.attempt, record.state) == (attempt, cutover_state.VERIFYING):
                self._site.store("fence", fence)
            return cutover_state.vote(record, voter, attempt, state, failure)

        return self._site.update(count_vote)

    def abort(self) -> Record:
        """Abort the import unless it is committed, and wait until the old site is open."""
        record, deadline_s = self._site.update(cutover_state.request_abort), time.monotonic() + ABORT_TIMEOUT_S
        unit = _unit_file(self._site)
        while record.state not in (cutover_state.ABORTED, cutover_state.COMMITTED):
            if time.monotonic() > deadline_s:
                raise OldSiteError(f"the old site has not reopened: see journalctl -u {unit.name} there")
            sleep_before_polling(record)
            # If the import was interrupted during its setup, no guard is running, so do the guard's work here.
            is_idle = record.state in (cutover_state.PREPARING, cutover_state.FOLLOWING)
            record = self._site.guard_once() if is_idle else self._site.read_record()
        return record

    def remove(self) -> Record:
        """Abort the import unless it is committed, and undo all changes. After a commit, the site stays closed."""
        record, unit = self.abort(), _unit_file(self._site)
        if self._site.load("setup"):
            self._site.store("access", None)
            self._site.set_keys([])
        self._site.undo_changes()
        if unit.exists():
            _run("systemctl", "disable", "--now", unit.name)
            unit.unlink()
            _run("systemctl", "daemon-reload")
        if record.state == cutover_state.ABORTED:
            self._site.delete()
        return record

    def run(self, command: dict[str, Any]) -> str:
        """Run a `Command`, and return its output."""
        return run_command(command)

    def list_changes(self, folder: str) -> dict[str, Any]:
        """Return what has changed in a folder since this session's previous call. The first call returns all of it.

        ``updated`` maps paths to their size and modification time, and ``deleted`` lists paths.
        """
        started_at_ns, listing = time.time_ns(), list_folder(folder)
        recent_ns = self._listed_at_ns - CLOCK_TICK_NS
        updated = {
            name: (entry.size_bytes, entry.modified_s)
            for name, entry in listing.items()
            if entry != self._listing.get(name) or entry.changed_ns > recent_ns
        }
        deleted = [name for name in self._listing if name not in listing]
        self._listing, self._listed_at_ns = listing, started_at_ns
        return {"updated": updated, "deleted": deleted}

    def list_late_files(self) -> list[str]:
        """Return the files that were written after the site was closed. Root can still write to closed folders."""
        fenced_at_ns = self._site.load("fenced_at")
        return [
            f"{folder}/{name}"
            for folder in self._site.load("setup")["sources"]
            for name, entry in list_folder(folder).items()
            if entry.changed_ns > fenced_at_ns
        ]

    def digest(self, folder: str, names: list[str]) -> dict[str, str]:
        """Return the digests of the named files in a folder; see `compute_digests`."""
        return compute_digests(folder, names)

    def read(self, folder: str, pieces: list[dict[str, Any]]) -> list[str | None]:
        """Return byte ranges of a folder's files in Base64, and None for each range whose file is missing."""
        return [_read_piece(folder, **piece) for piece in pieces]


def _read_piece(folder: str, name: str, offset: int, size_bytes: int) -> str | None:
    try:
        with open_file(folder, name) as file:
            file.seek(offset)
            return base64.b64encode(file.read(size_bytes)).decode()
    except FileNotFoundError:
        return None


def _unit_file(site: OldSite) -> Path:
    return Path(f"/etc/systemd/system/holdfast-cutover-{site.folder.name}.service")


def _run(*argv: str) -> None:
    run_command({"argv": argv, "stdin": "", "user": "root", "timeout_s": 120.0})


def _require_permission(site: OldSite, host: str, method: str, arguments: dict[str, Any]) -> None:
    # sshd checks a key only at the login, so its end is checked here for each request.
    access = site.load("access")
    if not access or host not in access["grants"] or time.time() > access["expires_at_s"]:
        # The connection ends, and sshd will refuse the next one.
        sys.exit("Permission denied: this key has expired")
    if not is_permitted(Grant(**access["grants"][host]), method, arguments):
        raise OldSiteError(f"{host} is not permitted to make this request: {method}")


def serve(site: OldSite, host: str | None = None) -> None:
    """Answer the requests of a host, or else of the operator, until the end of the input."""
    session = Session(site)
    for line in sys.stdin:
        arguments = json.loads(line)
        method = arguments.pop("method")
        try:
            if host is not None:
                _require_permission(site, host, method, arguments)
            result = getattr(session, method)(**arguments)
            response = {"result": asdict(result) if isinstance(result, Record) else result}
        except (OldSiteError, OSError) as error:
            response = {"error": str(error)}
        print(json.dumps(response), flush=True)


def main(folder: Path, argv: list[str]) -> None:
    """Run the subcommand in ``argv`` for the import in ``folder``."""
    site = OldSite(folder)
    if argv == ["guard"]:
        guard(site)
    elif argv[:1] == ["serve"]:
        serve(site, *argv[1:])
    elif argv == ["remove"]:
        print(f"the import is {Session(site).remove().state}")
    elif argv == ["reopen"]:
        if Session(site).remove().state == cutover_state.COMMITTED:
            site.reopen()
            site.delete()
        print("the old site takes writes again")
    else:
        sys.exit(__doc__)
