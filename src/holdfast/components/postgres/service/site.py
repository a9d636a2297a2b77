# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""A member of a database with two sites: postgres-tool site FACTS SETTINGS VERB

run      keeps Patroni's ``standby_cluster`` as the term wants it, and reports to the other site
prepare  before Patroni starts: waits until it is known which site is in charge, and fences this one if it is not
clone    for Patroni: copies the data from the other site
fetch NAME PATH   for PostgreSQL: gets a segment of the log that the other site has in its archive only
"""

import json
import os
import shutil
import signal
import sys
import time
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from holdfast.host import errors, files, sites
from holdfast.host.dcs import DcsError
from holdfast.model import site_state
from holdfast.model.site_state import IN_CHARGE, Report, SiteView

from . import remote_archive, standby
from .dcs import LEADER, dcs_of
from .dynamic_config import STANDBY, Config, read, without
from .facts import Facts, read_facts
from .heartbeat import SEGMENT, SLOT, beat, start_of
from .patroni_api import Api, LateError, wait_until
from .sessions import Failed, run, sql
from .switchover import LOOK_S, NOTHING, PID_LINE, STOP_S, noted, process

CONFIG = "config"
# A standby cluster that follows nobody. It never reads this site's archive, which may have another history.
FENCE = {"restore_command": "/bin/false", "create_replica_methods": ["other_site"]}
# Between two looks: at rest, and for `HURRY_S` after a new term, until its site writes.
REST_S, STEP_S, HURRY_S = 1.0, 0.2, 60.0
# So long replicas leave it to their leader to stop cleanly. After that Patroni stops it as in a crash.
CLEAN_S = 30.0
PATIENCE_S = 25.0
TROUBLE = (DcsError, Failed, LateError, OSError, errors.Failed, ValueError, LookupError, TypeError, AttributeError)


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
    if after != config and dcs_of(member.facts).swap(CONFIG, before, json.dumps(after)):
        print(f"this site follows {wanted.get('host', 'nobody')}" if wanted else "this site may write")


def source(member: Member, host: str) -> Config:
    """Return the ``standby_cluster`` that follows a member of the other site."""
    second_way = {"restore_command": member.fetch_far} if member.fetch_far else {}
    return FENCE | second_way | {"host": member.far[host], "port": member.facts.port}


def step(member: Member, view: SiteView, own: Report | None, waited_s: float) -> bool:
    """Do the next thing that the term asks for; return whether this member was found fenced."""
    facts, far = member.facts, view.reports(member.layer, member.far)
    keys = dcs_of(facts).texts(CONFIG, LEADER)
    config, leader = keys.get(CONFIG, ""), keys.get(LEADER, "")
    is_standby = STANDBY in json.loads(config or "{}")
    if view.term.site == member.site:
        if is_standby and view.in_charge and own:
            take_over(member, view, own, config)
        return False
    if not is_standby:
        if own and own.writes and not view.term.lost:
            stop_cleanly(facts)
        if view.term.lost or leader in ("", facts.name) or waited_s > CLEAN_S:
            configure(member, config, FENCE)
        return False
    if not own or own.writes:
        return False
    if writer := standby.writer(view.term, far):
        if can_follow(member, own, far[writer]):
            configure(member, config, source(member, writer) | {"primary_slot_name": SLOT})
            if not own.follows and standby.has_diverged(own, far[writer]):
                have_rewound(facts)
        if not leader:
            # Members that were rewound seem too far behind this site's last leader to be elected.
            dcs_of(facts).change({}, delete=["status"])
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
    """Stop the leader, which sends its last log to all that stream. Patroni 4.0 would demote it as in a crash."""
    data = Path(facts.data)
    # Whatever fails here, the fence comes next, and the other site waits for all log in any case.
    with suppress(Failed, OSError):
        sql(data, "postgres", "SET statement_timeout = '15s'; CHECKPOINT;")
        # Patroni looks now, and not again in the middle of the stop.
        Api(facts.url, facts.tls).ask("/config", "PATCH", NOTHING)
        time.sleep(LOOK_S)
        run(data, "pg_ctl", "stop", "--mode=fast", f"--timeout={STOP_S:.0f}", "-D", facts.data)
        print("the leader has stopped cleanly")


def can_follow(member: Member, own: Report, writer: Report) -> bool:
    """Tell whether these data can follow a writer, if need be by its archive or a rewind; put them aside if not."""
    facts = member.facts
    outdated = Path(f"{facts.data}.outdated")
    if own.details["system"] != writer.details["system"]:
        raise Failed("the other site has another database, perhaps an empty one: these data stay as they are")
    diverged = Path(f"{facts.data}.diverged-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}")
    if timeline := standby.collision(own, writer):
        put_aside(facts, diverged, f"both sites have written a timeline {timeline}")
        return False
    catches_up = member.fetch_far and member.catch_up.goes_on(own, writer, time.monotonic())
    if standby.is_cut_off(own, writer) and not catches_up:
        shutil.rmtree(outdated, ignore_errors=True)
        # On another timeline they may have commits that nobody else has.
        kept = outdated if own.position[0] == writer.position[0] else diverged
        put_aside(facts, kept, "the other site no longer has the log that they need")
        return False
    if own.follows:
        shutil.rmtree(outdated, ignore_errors=True)
    return True


def have_rewound(facts: Facts) -> None:
    """Stop a server that has run for a while: Patroni compares timelines before a start, and not always later."""
    data = Path(facts.data)
    if time.time() - (data / "postmaster.opts").stat().st_mtime > PATIENCE_S:
        print("this member has log that the other site has not: it stops for a rewind")
        run(data, "pg_ctl", "stop", "--mode=fast", "--no-wait", "-D", facts.data)


def put_aside(facts: Facts, kept: Path, why: str) -> None:
    """Move the data away and end their server. Patroni then finds none, and asks for a clone."""
    data = Path(facts.data)
    postmaster = process(noted(data, PID_LINE), data)
    files.move(data, kept)
    signal.pidfd_send_signal(postmaster, signal.SIGQUIT)
    os.close(postmaster)
    print(f"the data are copied anew, as {why}; the old ones are in {kept}")


def attend(member: Member, view: SiteView, waited_s: float) -> bool:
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


def keep(member: Member) -> None:
    """Attend to this member for ever."""
    term, since, due, said, offered = None, 0.0, 0.0, "", False
    while True:
        now = time.monotonic()
        try:
            view = sites.view()
            if view.term != term:
                term, since = view.term, now
            writing = member.near if view.term.site == member.site else member.far
            hurry = now - since < HURRY_S and not standby.writer(view.term, view.reports(member.layer, writing))
            if hurry or now >= due:
                due = now + REST_S - STEP_S / 2
                if attend(member, view, now - since) and member.fetch and not offered:
                    remote_archive.offer(member.facts, member.fetch)
                    offered = True
                said = ""
        except TROUBLE as error:
            if said != str(error):
                print(said := str(error))
        time.sleep(STEP_S)


def is_prepared(member: Member) -> bool:
    """Tell whether Patroni may start: this site is in charge, or fenced. A new one would make an empty database."""
    if Path(IN_CHARGE).exists():
        return True
    config = dcs_of(member.facts).texts(CONFIG).get(CONFIG, "")
    if STANDBY in json.loads(config or "{}"):
        return True
    if Path(site_state.STANDBY).exists():
        configure(member, config, FENCE)
    return False


def clone(member: Member) -> None:
    """Become pg_basebackup from the other site's writer, as soon as there is one. Raises one of `TROUBLE`."""
    facts = member.facts
    while (view := sites.view()).term.site != member.site:
        if writer := standby.writer(view.term, view.reports(member.layer, member.far)):
            configure(member, dcs_of(facts).texts(CONFIG).get(CONFIG, ""), source(member, writer))
            session, environment = remote_archive.login(facts, member.far[writer], "replicator")
            argv = [f"{facts.programs}/pg_basebackup", "--checkpoint=fast", "-D", facts.data, "-d", session]
            os.execve(argv[0], argv, environment)  # noqa: S606
        time.sleep(REST_S)
    raise Failed("this site is in charge: its members copy from their own leader")


def fetch(member: Member, name: str, path: Path) -> bool:
    """Get a segment that the other site's writer cannot stream any more; return whether it is one.

    A switch waits for the answer, so all else is refused without a question. Raises one of `TROUBLE`.
    """
    view = sites.view()
    far = view.reports(member.layer, member.far)
    writer = standby.writer(view.term, far)
    if not writer or not SEGMENT.fullmatch(name) or start_of(name, member.facts) >= far[writer].details["oldest"]:
        return False
    remote_archive.fetch(member.facts, member.far[writer], name, path)
    return True


def main(facts: str, settings: str, verb: str, *words: str) -> None:
    """Do what the words ask for."""
    member = Member(read_facts(facts), **read([settings]))
    if verb == "prepare":
        wait_until("this host knows which site is in charge", lambda: is_prepared(member), PATIENCE_S)
    elif verb == "fetch":
        sys.exit(not fetch(member, words[0], Path(words[1])))
    else:
        {"run": keep, "clone": clone}[verb](member)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except TROUBLE as error:
        sys.exit(str(error))
