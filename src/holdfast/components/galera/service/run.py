"""Run the server: galera-tool run FACTS

It recovers this host's position, waits until the cluster runs or this member may bootstrap it, and then becomes the
server. A database with backups never starts empty unless `seed.py`, or a person, says that it is a new one.
"""

import os
import re
import sys
import time
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import NoReturn

from holdfast.host import commands, disks, files, records
from holdfast.host.activity import DATA_STALL
from holdfast.host.errors import Failed, TimedOut
from holdfast.host.waiting import FOREVER, polls

from .datadir import CLEARED, check_space, clear, has_databases, list_contents
from .decision import BUSY, NO_CLUSTER, READY, RESTORES, RUNS, Answer, Decision, decide, ended_by
from .facts import (
    ABANDONED,
    DATA,
    EMPTY,
    FORCED,
    GCACHE_PAGES,
    LAST_VIEW,
    OBSOLETE,
    RECEIVED,
    SEED_NOTE,
    SEED_WANTED,
    SITE_CONNECTION,
    SST_REFUSED,
    UNFINISHED,
    Facts,
    Forced,
    Seen,
    last_view,
    read_damage,
    read_facts,
    read_options,
)
from .peers import states
from .restore_journal import ended_here, last_restore, write_ended
from .roles import REPLICA
from .sizing import measure_variables, server_options
from .state import DONE, RESTORED, SEED, MemberState, Restore, Seeding, sparse, state_from

SERVER = "/usr/sbin/mariadbd"
LOG_FILTER = "/usr/local/lib/holdfast/galera-log-filter"
BOOTSTRAP = "--wsrep-new-cluster"
# Bash reads it before the script of an SST, which then finds our `mariadb-backup`. Our own PATH would not do: the
# server puts /usr/bin in front of it.
SST_ENVIRONMENT = "/usr/local/lib/holdfast/galera-sst/environment"
# As Debian does when the package is installed.
INSTALL = (
    "/usr/bin/mariadb-install-db",
    "--user=mysql",
    "--rpm",
    "--cross-bootstrap",
    "--disable-log-bin",
    "--skip-test-db",
)
INSTALL_TIMEOUT_S = 3600.0
POLL_S, RETRY_S = 0.5, 10.0
# A server that ends this soon after its start has not joined the cluster. After so many in a row `status` says so.
SOON_S, TOO_OFTEN = 60.0, 3
# A message that does not change is repeated after this time.
REMIND_S = 60.0


def main(facts: Facts) -> None:
    """Become the server, with the options that the decision asks for. Raises Failed, OSError."""
    failed = failed_starts(records.read_or(MemberState, facts.starting, MemberState()), time.monotonic())
    starting = MemberState(BUSY, why=starting_words(failed))
    publish(facts, starting)
    # What was said for an earlier start does not hold for this one.
    for path in (FORCED, EMPTY, SEED_WANTED, RECEIVED, OBSOLETE):
        path.unlink(missing_ok=True)
    wait_for_restore(facts)
    wait_for_room(facts)
    publish(facts, starting)
    make_whole(DATA)
    reset_replication(DATA)
    sizes = server_options(measure_variables(facts), read_options(facts.parameters))
    cluster, position = recovered(*sizes)
    begin, ended = f"{cluster}:{position}", ended_here(facts)
    if cluster in ended and is_restored(cluster, restore := last_restore()):
        # These data go on as a cluster of their own, which gets its name when it starts.
        cluster, begin = f"restored {restore.since}", f"{NO_CLUSTER}:-1"
    print(f"has position {position} of cluster {cluster}", flush=True)
    view = last_view()
    was_synced = view is not None and view.view == records.read_or(Seen, facts.seen, Seen()).synced_in
    answer = Answer(READY, cluster, position, view, ended=ended, was_synced=was_synced, corrupt=read_damage())
    options = wait_for_turn(facts, answer)
    # Galera would bootstrap by itself from this file. There is one way to do that, and it is `decision.py`.
    LAST_VIEW.unlink(missing_ok=True)
    # A joiner writes its pid file only after the state transfer.
    joiner_pid = None if BOOTSTRAP in options else os.getpid()
    publish(facts, replace(starting, failed=failed, begun_s=time.monotonic(), joiner_pid=joiner_pid))
    os.environ["BASH_ENV"] = SST_ENVIRONMENT
    # `restore --survivor` brings only the Python modules to a host of version 1.0.0.
    command = [LOG_FILTER, SERVER] if Path(LOG_FILTER).exists() else [SERVER]
    os.execv(command[0], [*command, f"--wsrep-start-position={begin}", *sizes, *options])  # noqa: S606


def publish(facts: Facts, state: MemberState) -> None:
    """Have `status.py` give this state until the server answers."""
    records.write(facts.starting, sparse(state))


def is_restored(cluster: str, restore: Restore) -> bool:
    """Tell whether data of a cluster are those that the last restore on this host has put in place.

    Its journal stays. A later restore on another host ends the cluster that came of it, whose data are then only old.
    """
    return restore.phase in (RESTORED, DONE) and cluster == restore.goal.history


def wait_for_restore(facts: Facts) -> None:
    """Wait while this member restores a backup. Only the operator knows how long that may take."""
    for _ in polls(FOREVER, POLL_S):
        if (restore := last_restore()).phase != RESTORES:
            return
        if restore.wanted == SEED:
            # No operator may be there to go on with it after a power cut.
            SEED_WANTED.touch()
        publish(facts, MemberState(RESTORES, why="is restoring a backup"))


def wait_for_room(facts: Facts) -> None:
    """Wait while the disk is full: the server would join, and hold up the others. Only a person can make room."""
    # Temporary tables of a server that was killed, and the changes that it had yet to apply.
    for path in (DATA / "ibtmp1", *DATA.glob(GCACHE_PAGES)):
        path.unlink(missing_ok=True)
    # Only the server may remove the copy that an interrupted ALTER TABLE has left.
    freed_mib = sum(each.stat().st_size for each in DATA.glob("*/#sql-*.ibd")) // disks.MIB
    for _ in polls(FOREVER, 2 * POLL_S):
        if not (why := disks.lacks_room(DATA, disks.ROOM_MIB - freed_mib)):
            return
        publish(facts, MemberState(BUSY, why=f"waits for room, as {why}"))


def failed_starts(former: MemberState, now_s: float) -> int:
    """Return how many starts in a row have failed. ``former``: what the last one has published."""
    return former.failed + 1 if former.begun_s is not None and now_s - former.begun_s < SOON_S else 0


def starting_words(failed: int) -> str:
    """Say what a server is doing that does not answer yet."""
    if failed < TOO_OFTEN:
        return "starts, and gets what it lacks from the others"
    return f"exits soon after each start, {failed} times in a row now"


def make_whole(data: Path, install: tuple[str, ...] = INSTALL) -> None:
    """Give a member with incomplete data, or none, an empty database until its SST. Raises OSError, TimedOut."""
    mark = data / UNFINISHED
    # After a boot another process may have that number, and no transfer would begin until it has ended.
    (data / "wsrep_sst.pid").unlink(missing_ok=True)
    if mark.exists() or is_half_installed(data):
        print("the data directory is incomplete: making an empty database until the state transfer", flush=True)
        clear(data)
        for path in list_contents(data):
            files.remove(path)
    if not (data / "ibdata1").exists():
        files.make_folder(mark, 0o700)
        installed = commands.run(install, INSTALL_TIMEOUT_S, stdout=None, stderr=None)
        # Any other failure shows in `recovered`, in the server's own words.
        if installed.timed_out:
            raise TimedOut(installed.failure)
        files.flush(data)
        files.remove(mark)
    files.remove(data / CLEARED)


def is_half_installed(data: Path) -> bool:
    """Tell whether the first, empty database was not finished: the package never makes it again. Raises OSError."""
    unused = not has_databases(data) and not (data / "grastate.dat").exists()
    # `INSTALL` writes this file last.
    last = data / "mariadb_upgrade_info"
    return unused and (data / "ibdata1").exists() and not (last.exists() and last.stat().st_size)


def reset_replication(data: Path) -> None:
    """Remove the connection to the other site, which `site.py` makes again from the binlog. Raises OSError.

    The server does not flush its master info file, and refuses to start with one that a power cut has left empty.
    """
    if found := sorted(data.glob(f"*-{SITE_CONNECTION}.*")):
        for path in (data / "multi-master.info", *found):
            files.remove(path)


def recovered(*options: str) -> tuple[str, int]:
    """Return the cluster and the position of the data on this host, after a crash too. Raises Failed."""
    done = commands.run((SERVER, "--wsrep-recover", "--disable-log-error", *options), DATA_STALL)
    found = re.search(r"Recovered position:\s*([0-9a-f-]{36}):(-?\d+)", done.stderr)
    if not done.ok or not found:
        raise Failed(f"the data cannot be read: {complaint(done.stderr)}")
    return found[1], int(found[2])


def complaint(text: str) -> str:
    """Return the server's first error in its own words, without the time; else the last thing that it said."""
    errors = [line.partition("[ERROR] ")[2] for line in text.splitlines() if "[ERROR] " in line]
    said = [error for error in errors if error != "Aborting"] or text.splitlines()[-1:] or ["it says nothing"]
    return said[0]


def wait_for_turn(facts: Facts, own: Answer) -> list[str]:
    """Wait until the cluster runs or this member is to bootstrap it; return the server's options for that."""
    said, said_s = "", 0.0
    # A missing member may have the newest data, so only a person may end this wait.
    for _ in polls(FOREVER, POLL_S):
        own = replace(own, without=records.read_or(Forced, FORCED, Forced()).without)
        found = states(facts, facts.others)
        answers = {name: state.answer for name, state in found.items()} | {facts.own: own}
        decision, seed = decide(facts.own, facts.members, answers), None
        if decision.act == "forget":
            files.remove(LAST_VIEW)
            own, decision = replace(own, last_view=None), Decision("wait", decision.why)
        if decision.act == "join" and SST_REFUSED.exists() and (refusal := check_space(DATA)):
            decision = Decision("wait", f"needs a full state transfer, and cannot keep its old data: {refusal}")
        if decision.act == "start" and own.is_empty and facts.store and not EMPTY.exists():
            SEED_WANTED.touch()
            seed = records.read_or(Seeding, SEED_NOTE, Seeding())
            decision = Decision("wait", seed_words(seed, facts.own))
        else:
            SEED_WANTED.unlink(missing_ok=True)
        if decision.why != said or time.monotonic() - said_s > REMIND_S:
            print(f"{decision.act}: {decision.why}", flush=True)
            said, said_s = decision.why, time.monotonic()
        if decision.act != "wait":
            break
        publish(facts, state_from(replace(own, why=decision.why), seed))
    SST_REFUSED.unlink(missing_ok=True)
    if decision.act == "join":
        # It is sure now that the cluster goes on with the restored data.
        running = [each for each in answers.values() if each.phase == RUNS]
        write_ended(facts.ended, own.ended | ended_by(running))
        if own.cluster in ended_by(running):
            OBSOLETE.touch()
        return donors(found)
    # The person may have forced it on another host.
    forced = any(each.without for each in answers.values())
    forced = forced or (ABANDONED.exists() and ABANDONED.read_text() == own.cluster)
    allow_bootstrap(new_uuid=forced)
    return [BOOTSTRAP, *([f"--wsrep-start-position={NO_CLUSTER}:-1"] if forced else [])]


def seed_words(seed: Seeding, host: str) -> str:
    """Say what a member waits for that is to bootstrap a cluster without data."""
    if seed.failed is not None:
        way = f"to give its backups up and start empty, run this on {host}: touch {EMPTY}"
        return f"the database has no data yet: {seed.failed}; {way}"
    return f"restores {seed.restores}" if seed.restores else "has no data, and looks for backups"


def donors(found: Mapping[str, MemberState]) -> list[str]:
    """Return the option that prefers replicas as donors, and rules out corrupt members if a sound one serves."""
    sound = [name for name, state in found.items() if state.role and not state.corrupt]
    if sound and any(state.corrupt for state in found.values()):
        return [f"--wsrep-sst-donor={','.join(sorted(sound, key=lambda name: found[name].role != REPLICA))}"]
    replicas = [name for name in sound if found[name].role == REPLICA]
    # The comma at the end allows any other.
    return [f"--wsrep-sst-donor={','.join(replicas)},"] if replicas else []


def allow_bootstrap(*, new_uuid: bool) -> None:
    """Let Galera bootstrap on a member that was not the last to stop: `decision.py` knows better who is newest.

    ``new_uuid``: under another cluster UUID. A lost member may have changes with the numbers of those to come, and
    would join as if it had the same data.
    """
    path = DATA / "grastate.dat"
    if path.exists():
        text = re.sub(r"safe_to_bootstrap:\s*0", "safe_to_bootstrap: 1", path.read_text())
        files.replace(path, re.sub(r"uuid:.*", f"uuid: {NO_CLUSTER}", text) if new_uuid else text, 0o660)


def give_up(facts: Facts, why: str) -> NoReturn:
    """Let everybody read why this member cannot start, before it is tried again."""
    publish(facts, MemberState(BUSY, why=f"cannot start: {why}"))
    print(why, flush=True)
    time.sleep(RETRY_S)
    sys.exit(1)


if __name__ == "__main__":
    own = read_facts(sys.argv[1])
    try:
        main(own)
    except (Failed, OSError) as error:
        give_up(own, str(error))
