"""A member of a database with two sites: postgres-tool site FACTS SETTINGS VERB

run              reconciles Patroni's ``standby_cluster`` with the term, and reports to the other site
prepare          before Patroni starts: waits until it is known which site is in charge, and fences this one if not
clone            for Patroni: takes a base backup from the other site
fetch NAME PATH  for PostgreSQL: gets a WAL segment that the other site has only in its archive
"""

import json
import os
import sys
import time
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from holdfast.host import files, records, sites
from holdfast.host.dcs import DcsError
from holdfast.host.errors import Failed
from holdfast.host.waiting import FOREVER, polls, wait_until
from holdfast.model import site_state
from holdfast.model.site_state import Report, SiteView

from . import remote_archive, standby
from .dcs import CONFIG, LEADER, Dcs
from .dynamic_config import STANDBY, Config, read, without
from .facts import Facts, read_facts
from .heartbeat import SEGMENT, SLOT, beat, start_of
from .patroni_api import LOOP_RUN_S, WAKE_UP, Api
from .rebuild import set_aside
from .roles import login
from .sessions import COMMAND_TIMEOUT_S, member_sql, run
from .switchover import FAST_STOP_TIMEOUT_S

# A standby cluster that follows nobody. It never reads this site's archive, which may have another history.
FENCE = {"restore_command": "/bin/false", "create_replica_methods": ["other_site"]}
# The interval of the loop: usually, and for up to `HURRY_S` after a new term has begun, until its site writes.
REST_S, STEP_S, HURRY_S = 1.0, 0.2, 60.0
# This long replicas let their leader stop cleanly. Then they set the fence, and Patroni stops it as in a crash.
CLEAN_STOP_TIMEOUT_S = 30.0
# Below the start timeout of Patroni's unit.
PREPARE_TIMEOUT_S = 25.0
# A diverged server that started less long ago is left to Patroni, which may be about to rewind it.
REWIND_AFTER_S = 25.0
TROUBLE = (DcsError, Failed, OSError, ValueError, LookupError, TypeError, AttributeError)


@dataclass(frozen=True, slots=True)
class Member:
    """This member. ``near``: those of its site. ``far``: the others' addresses. ``shared``: Patroni's settings.

    ``fetch`` and ``fetch_far``: the command lines that get a segment from the archive of this site and of the other
    one; "" without backups.
    """

    facts: Facts
    layer: str
    site: str
    near: list[str]
    far: dict[str, str]
    shared: list[str]
    fetch: str
    fetch_far: str
    catch_up: standby.CatchUp = field(default_factory=standby.CatchUp)


def configure(member: Member, before: str, wanted: Config | None) -> None:
    """Set ``standby_cluster``, or remove it, unless the configuration is no longer the text ``before``."""
    config = json.loads(before) if before else read(member.shared)
    after = without(config, STANDBY) | ({STANDBY: wanted} if wanted else {})
    if after != config and Dcs(member.facts).swap(CONFIG, before, json.dumps(after)):
        print(f"this site follows {wanted.get('host', 'nobody')}" if wanted else "this site may write")


def source(member: Member, host: str) -> Config:
    """Return the ``standby_cluster`` that follows a member of the other site."""
    from_archive = {"restore_command": member.fetch_far} if member.fetch_far else {}
    return FENCE | from_archive | {"host": member.far[host], "port": member.facts.port}


def step(member: Member, view: SiteView, own: Report | None, waited_s: float) -> bool:
    """Do the next thing that the term asks for; return whether this member was found fenced."""
    facts, far = member.facts, view.reports(member.layer, member.far)
    keys = Dcs(facts).texts(CONFIG, LEADER)
    config, leader = keys.get(CONFIG, ""), keys.get(LEADER, "")
    is_standby = STANDBY in json.loads(config or "{}")
    if view.term.site == member.site:
        if is_standby and view.in_charge and own:
            take_over(member, view, own, config)
        return False
    if not is_standby:
        if own and own.writes and not view.term.lost:
            stop_cleanly(facts)
        if view.term.lost or leader in ("", facts.name) or waited_s > CLEAN_STOP_TIMEOUT_S:
            configure(member, config, FENCE)
        return False
    if not own or own.writes:
        return False
    if writer := standby.writer(view.term, far):
        if can_follow(member, own, far[writer]):
            configure(member, config, source(member, writer) | {"primary_slot_name": SLOT})
            if not own.follows and standby.has_diverged(own, far[writer]):
                stop_for_rewind(facts)
        if not leader:
            # Members that were rewound seem too far behind this site's last leader to be elected.
            Dcs(facts).change({}, delete=["status"])
        return True
    # Whoever has the leader key may be in the middle of a promotion, until Patroni has seen the fence.
    return leader != facts.name or Api(facts.url, facts.tls).ask("/patroni")["role"] == "standby_leader"


def take_over(member: Member, view: SiteView, own: Report, config: str) -> None:
    """Have Patroni promote this site, or first fetch what is missing from the other one."""
    reports = view.reports(member.layer, (*member.near, *member.far)) | {member.facts.name: own}
    if standby.may_write(view.term, member.near, member.far, reports):
        configure(member, config, None)
    elif host := standby.ahead(own, view.reports(member.layer, member.far)):
        configure(member, config, source(member, host))


def stop_cleanly(facts: Facts) -> None:
    """Stop the leader, which sends its last WAL to all that stream. Patroni 4.0 would demote it as in a crash."""
    # Whatever fails here, the fence comes next, and the other site waits for all WAL in any case.
    with suppress(Failed, OSError):
        member_sql(facts, "SET statement_timeout = '15s'; CHECKPOINT;", COMMAND_TIMEOUT_S)
        # Patroni's loop runs now, and not again in the middle of the stop.
        Api(facts.url, facts.tls).ask("/config", "PATCH", WAKE_UP)
        time.sleep(LOOP_RUN_S)
        stop_server(facts, f"--timeout={FAST_STOP_TIMEOUT_S:.0f}")
        print("the leader has stopped cleanly")


def stop_server(facts: Facts, waiting: str) -> None:
    """Begin a fast shutdown; ``waiting``: the option that tells pg_ctl how long to wait for it. Raises Failed."""
    run(f"{facts.programs}/pg_ctl", "stop", "--mode=fast", waiting, "-D", facts.data).checked()


def can_follow(member: Member, own: Report, writer: Report) -> bool:
    """Tell whether this member can follow a writer, even by its archive or a rewind; if not, have it rebuilt."""
    facts = member.facts
    if standby.history(own).system != standby.history(writer).system:
        raise Failed("the other site has a different database, perhaps an empty one: this site keeps its data")
    if timeline := standby.collision(own, writer):
        set_aside(facts, f"both sites have written a timeline {timeline}")
        return False
    catches_up = member.fetch_far and member.catch_up.goes_on(own, writer, time.monotonic())
    if standby.lacks_wal(own, writer) and not catches_up:
        set_aside(facts, "the other site no longer has the WAL that it needs")
        return False
    return True


def stop_for_rewind(facts: Facts) -> None:
    """Stop a server that has run for a while: Patroni compares timelines before a start, and not always later."""
    if time.time() - Path(facts.data, "postmaster.opts").stat().st_mtime > REWIND_AFTER_S:
        print("this member has WAL that the other site lacks: stopping it for a rewind")
        stop_server(facts, "--no-wait")


def reconcile(member: Member, view: SiteView, waited_s: float) -> bool:
    """Look at this member, take one step, and report; return whether it writes. Raises one of `TROUBLE`."""
    own = None
    with suppress(Failed, OSError):
        own = beat(member.facts, view.term.number)
    try:
        fenced = step(member, view, own, waited_s)
        if fenced and not standby.writer(view.term, view.reports(member.layer, member.far)):
            # The other site waits for this position, and only one that was read behind the fence is final.
            own = beat(member.facts, view.term.number)
            own = replace(own, fenced=not own.writes)
    finally:
        sites.report(member.layer, own)
    return bool(own and own.writes)


def reconcile_forever(member: Member) -> None:
    """The main loop of the daemon."""
    term, since, due, said, offered = None, 0.0, 0.0, "", False
    for _ in polls(FOREVER, STEP_S):
        now = time.monotonic()
        try:
            view = sites.view()
            if view.term != term:
                term, since = view.term, now
            writing = member.near if view.term.site == member.site else member.far
            hurry = now - since < HURRY_S and not standby.writer(view.term, view.reports(member.layer, writing))
            if hurry or now >= due:
                due = now + REST_S - STEP_S / 2
                if reconcile(member, view, now - since) and member.fetch and not offered:
                    remote_archive.offer(member.facts, member.fetch)
                    offered = True
                said = ""
        except TROUBLE as error:
            if said != str(error):
                print(said := str(error))


def is_prepared(member: Member) -> bool:
    """Tell whether Patroni may start: this site is in charge, or fenced. A new one would make an empty database."""
    if Path(site_state.IN_CHARGE).exists():
        return True
    config = Dcs(member.facts).texts(CONFIG).get(CONFIG, "")
    if STANDBY in json.loads(config or "{}"):
        return True
    if Path(site_state.STANDBY).exists():
        configure(member, config, FENCE)
    return False


def clone(member: Member) -> None:
    """Become pg_basebackup from the other site's writer, as soon as there is one. Raises one of `TROUBLE`."""
    facts = member.facts
    # The other site may be away for any time, and without it there is nothing to copy.
    for _ in polls(FOREVER, REST_S):
        if (view := sites.view()).term.site == member.site:
            break
        if writer := standby.writer(view.term, view.reports(member.layer, member.far)):
            configure(member, Dcs(facts).texts(CONFIG).get(CONFIG, ""), source(member, writer))
            session, environment = login(facts, member.far[writer], "replicator")
            argv = [f"{facts.programs}/pg_basebackup", "--checkpoint=fast", "-D", facts.data, "-d", session]
            files.remove(facts.corrupt)
            os.execve(argv[0], argv, environment)  # noqa: S606
    raise Failed("this site is in charge: its members copy from their own leader")


def fetch(member: Member, name: str, path: Path) -> bool:
    """Get a segment that the other site's writer cannot stream any more; return whether it is one.

    A switch waits for the answer, so all else is refused without a question. Raises one of `TROUBLE`.
    """
    view = sites.view()
    far = view.reports(member.layer, member.far)
    writer = standby.writer(view.term, far)
    if not writer or not SEGMENT.fullmatch(name):
        return False
    if start_of(name, member.facts) >= standby.history(far[writer]).oldest:
        return False
    # After a start PostgreSQL asks the archive first, for every segment since its last restartpoint.
    if remote_archive.is_complete_here(member.facts, name):
        return False
    remote_archive.fetch(member.facts, member.far[writer], name, path)
    return True


def main(facts: str, settings: str, verb: str, *words: str) -> None:
    """Run a verb."""
    member = records.load(Member, read([settings]) | {"facts": records.dump(read_facts(facts))})
    if verb == "prepare":
        wait_until("news of which site is in charge", lambda: is_prepared(member), PREPARE_TIMEOUT_S)
    elif verb == "fetch":
        sys.exit(not fetch(member, words[0], Path(words[1])))
    else:
        {"run": reconcile_forever, "clone": clone}[verb](member)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except TROUBLE as error:
        sys.exit(str(error))
