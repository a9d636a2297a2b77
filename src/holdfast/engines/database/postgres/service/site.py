"""Keep a database member in the right role when there are two sites: postgres-tool site FACTS SETTINGS VERB

run              keeps Patroni's ``standby_cluster`` setting in line with which site is in charge, and reports this
                 member's state to the other site
prepare          before Patroni starts: waits until the site in charge is known; if that is the other site, fences
                 this one
clone            for Patroni: takes a base backup from the other site
fetch NAME PATH  for PostgreSQL: gets a WAL segment that the other site has only in its archive

A *term* is a numbered period in which one site is *in charge*, that is, may accept writes
(`core/contract/hooks/site_state.py`). ``term.lost`` means that the operator has declared the other site lost. A
*fenced* site neither accepts writes nor follows any server. The *writer* is the member that accepts writes.
"""

import json
import os
import sys
import time
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from holdfast.common.stored_keys import stored_keys
from holdfast.core.contract.hooks import site_state
from holdfast.core.contract.hooks.site_state import Report, SiteView, Term
from holdfast.host import files, records, sites
from holdfast.host.dcs import DcsError
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER, polls, wait_until

from . import remote_archive, standby
from .dcs import ADVANCED_TERM, CONFIG, LEADER, Dcs
from .dynamic_config import MARGINS_DUE_KEY, STANDBY_KEY, Config, omit_keys, read_config_files
from .facts import MemberFacts, read_facts
from .heartbeat import SLOT, beat_and_report
from .margins import advance_if_due
from .patroni_api import LOOP_RUN_S, WAKE_UP, PatroniApi
from .pausing import poolers_paused, wait_for_long_transactions
from .rebuild import quarantine_data
from .roles import build_login
from .sessions import COMMAND_TIMEOUT_S, member_sql, run
from .switchover import FAST_STOP_TIMEOUT_S
from .wal import SEGMENT, segment_start_lsn

# The ``standby_cluster`` that fences this site, so that it neither accepts writes nor follows any server. The site
# does not even read its own archive, which may have diverged from the other site's WAL.
FENCED_CONFIG = {"restore_command": "/bin/false", "create_replica_methods": ["other_site"]}
# The loop normally runs every `IDLE_INTERVAL_S`. In a new term it runs every `FAST_INTERVAL_S`, until the site in
# charge accepts writes or `FAST_PERIOD_S` is over.
IDLE_INTERVAL_S, FAST_INTERVAL_S, FAST_PERIOD_S = 1.0, 0.2, 60.0
# How long replicas wait for their leader to stop cleanly. After that they set the fence themselves, and Patroni stops
# the leader with an immediate shutdown.
CLEAN_STOP_TIMEOUT_S = 30.0
# The part of that time for which the leader waits for long transactions.
TRANSACTION_WAIT_S = 5.0
# How long the verb `prepare` waits. It must be shorter than the start timeout of Patroni's unit.
PREPARE_TIMEOUT_S = 25.0
# A diverged server is left alone for this long after its start, because Patroni may be about to rewind it.
REWIND_AFTER_S = 25.0
RECONCILE_ERRORS = (DcsError, HostError, OSError, ValueError, LookupError, TypeError, AttributeError)


@stored_keys(
    local_hosts="near",
    remote_addresses="far",
    config_files="shared",
    fetch_command="fetch",
    remote_fetch_command="fetch_far",
)
@dataclass(frozen=True, slots=True)
class SiteMember:
    """This member's settings for a database with two sites.

    - ``local_hosts``: the members at this site.
    - ``remote_addresses``: the address of each member at the other site, by name.
    - ``config_files``: the files with Patroni's dynamic configuration.
    - ``fetch_command``, ``remote_fetch_command``: the commands that get a WAL segment from the archive of this site
      and of the other site; "" without backups.
    - ``catch_up``: this member's progress while it replays WAL from the other site's archive.
    """

    facts: MemberFacts
    layer: str
    site: str
    local_hosts: list[str]
    remote_addresses: dict[str, str]
    config_files: list[str]
    fetch_command: str
    remote_fetch_command: str
    catch_up: standby.CatchUp = field(default_factory=standby.CatchUp)


def set_standby_cluster(member: SiteMember, old_json: str, standby_config: Config | None) -> None:
    """Set ``standby_cluster`` in Patroni's dynamic configuration, or remove it if ``standby_config`` is None.

    ``old_json`` is the configuration as it was read from the dcs. Nothing is written if it has changed since.
    """
    config = json.loads(old_json) if old_json else read_config_files(member.config_files)
    new_config = omit_keys(config, STANDBY_KEY) | ({STANDBY_KEY: standby_config} if standby_config else {})
    if new_config != config and Dcs(member.facts).swap(CONFIG, old_json, json.dumps(new_config)):
        upstream = (standby_config or {}).get("host", "nobody")
        print(f"this site follows {upstream}" if standby_config else "this site may write")


def build_standby_config(member: SiteMember, host: str) -> Config:
    """Return the ``standby_cluster`` that follows a member of the other site."""
    archive_settings = {"restore_command": member.remote_fetch_command} if member.remote_fetch_command else {}
    return FENCED_CONFIG | archive_settings | {"host": member.remote_addresses[host], "port": member.facts.port}


def reconcile_step(member: SiteMember, view: SiteView, own_report: Report | None, waited_s: float) -> bool:
    """Take the next step towards the role that the current term gives this site; return whether the member is fenced.

    ``own_report`` is None while the server is down. ``waited_s`` is the time since this member learnt of the term.
    """
    facts, remote_reports = member.facts, view.reports(member.layer, member.remote_addresses)
    keys = Dcs(facts).read_keys(CONFIG, LEADER)
    config_json, leader = keys.get(CONFIG, ""), keys.get(LEADER, "")
    config = json.loads(config_json or "{}")
    is_standby = STANDBY_KEY in config
    if view.term.site == member.site:
        if note_lost_site(facts, view.term, (own_report, *view.reports(member.layer, member.local_hosts).values())):
            return False
        if is_standby and view.in_charge and own_report:
            take_over(member, view, own_report, config_json)
        elif MARGINS_DUE_KEY in config and leader == facts.name and own_report and own_report.accepts_writes:
            advance_if_due(facts, Dcs(facts))
        return False
    if not is_standby:
        if own_report and own_report.accepts_writes and not view.term.lost:
            stop_cleanly(facts)
        if view.term.lost or leader in ("", facts.name) or waited_s > CLEAN_STOP_TIMEOUT_S:
            set_standby_cluster(member, config_json, FENCED_CONFIG)
        return False
    if not own_report or own_report.accepts_writes:
        return False
    if writer := standby.find_writer(view.term, remote_reports):
        if can_follow(member, own_report, remote_reports[writer]):
            set_standby_cluster(
                member, config_json, build_standby_config(member, writer) | {"primary_slot_name": SLOT}
            )
            if not own_report.is_following and standby.has_diverged(own_report, remote_reports[writer]):
                stop_for_rewind(facts)
        if not leader:
            # Delete the dcs key `status`, which holds the WAL position of this site's last leader. Otherwise rewound
            # members would seem too far behind that position to be elected.
            Dcs(facts).change({}, delete=["status"])
        return True
    # If this member holds the leader key, it may be in the middle of a promotion. It counts as fenced only once
    # Patroni has seen the fence, and reports the role standby_leader.
    return leader != facts.name or PatroniApi(facts.url, facts.tls).request("/patroni")["role"] == "standby_leader"


def note_lost_site(facts: MemberFacts, term: Term, local_reports: Iterable[Report | None]) -> bool:
    """Before this site writes in a term that began with a loss, record that its sequences must be advanced.

    Returns whether that record was missing. Raises DcsError.
    """
    if not term.lost:
        return False
    dcs = Dcs(facts)
    keys = dcs.read_keys(CONFIG, ADVANCED_TERM)
    config = json.loads(keys.get(CONFIG) or "{}")
    if not config or MARGINS_DUE_KEY in config or keys.get(ADVANCED_TERM) == str(term.number):
        return False
    # The leader key is no evidence of a writer: its lease starts again when the dcs does.
    if STANDBY_KEY not in config and any(report and report.accepts_writes for report in local_reports):
        # The site has taken over under an earlier version of Holdfast, and must not be interrupted now.
        dcs.change({ADVANCED_TERM: str(term.number)})
        return False
    # If this site has not followed the lost one, it lacks the margin that the lost one skipped when it took over.
    margin_count = 1 if "host" in config.get(STANDBY_KEY, {}) else 2
    if dcs.swap(CONFIG, keys[CONFIG], json.dumps(config | {MARGINS_DUE_KEY: margin_count})):
        dcs.change({ADVANCED_TERM: str(term.number)})
    return True


def take_over(member: SiteMember, view: SiteView, own_report: Report, config_json: str) -> None:
    """Have Patroni promote this site, or first stream the missing WAL from the other site.

    ``config_json`` is Patroni's dynamic configuration as it was read from the dcs.
    """
    reports = view.reports(member.layer, (*member.local_hosts, *member.remote_addresses))
    reports = {**reports, member.facts.name: own_report}
    if standby.may_write(view.term, member.local_hosts, member.remote_addresses, reports):
        set_standby_cluster(member, config_json, None)
    elif host := standby.find_member_ahead(own_report, view.reports(member.layer, member.remote_addresses)):
        set_standby_cluster(member, config_json, build_standby_config(member, host))


def stop_cleanly(facts: MemberFacts) -> None:
    """Stop the leader cleanly, so that its last WAL reaches all replicas.

    Patroni 4.0 would demote the leader with an immediate shutdown, as in a crash.
    """
    # Errors are harmless: the caller fences this site next, and the other site waits for all WAL in any case.
    with suppress(HostError, OSError):
        remaining_s = wait_for_long_transactions(facts, TRANSACTION_WAIT_S)
        member_sql(facts, "SET statement_timeout = '15s'; CHECKPOINT;", COMMAND_TIMEOUT_S)
        with poolers_paused(facts, remaining_s):
            # Make Patroni's loop run now, so that it does not run in the middle of the stop.
            PatroniApi(facts.url, facts.tls).request("/config", "PATCH", WAKE_UP)
            time.sleep(LOOP_RUN_S)
            stop_server(facts, f"--timeout={FAST_STOP_TIMEOUT_S:.0f}")
        print("the leader has stopped cleanly")


def stop_server(facts: MemberFacts, wait_option: str) -> None:
    """Begin a fast shutdown. ``wait_option``: pg_ctl's option for how long to wait. Raises HostError."""
    run(f"{facts.bin_dir}/pg_ctl", "stop", "--mode=fast", wait_option, "-D", facts.data).stdout_or_raise()


def can_follow(member: SiteMember, own_report: Report, writer_report: Report) -> bool:
    """Return whether this member can follow the other site's writer, if necessary through the archive or a rewind.

    If not, this member's data is moved into quarantine, which starts a rebuild.
    """
    facts = member.facts
    if standby.parse_history(own_report).system_id != standby.parse_history(writer_report).system_id:
        raise HostError("the other site has a different database, perhaps an empty one: this site keeps its data")
    if timeline := standby.find_timeline_collision(own_report, writer_report):
        quarantine_data(facts, f"the two sites have different histories for timeline {timeline}")
        return False
    can_catch_up = member.remote_fetch_command and member.catch_up.can_continue(
        own_report, writer_report, time.monotonic()
    )
    if standby.lacks_wal(own_report, writer_report) and not can_catch_up:
        quarantine_data(facts, "the other site no longer has the WAL that this member needs")
        return False
    return True


def stop_for_rewind(facts: MemberFacts) -> None:
    """Stop a diverged server so that Patroni rewinds it, unless it has only just started.

    Patroni compares timelines before it starts a server, but not reliably while the server runs.
    """
    if time.time() - Path(facts.data, "postmaster.opts").stat().st_mtime > REWIND_AFTER_S:
        print("this member has WAL that the other site lacks: stopping it for a rewind")
        stop_server(facts, "--no-wait")


def reconcile(member: SiteMember, view: SiteView, waited_s: float) -> bool:
    """Run `reconcile_step`, and publish this member's report. Raises one of `RECONCILE_ERRORS`.

    Returns whether the member accepts writes.
    """
    own_report = None
    with suppress(HostError, OSError):
        own_report = beat_and_report(member.facts, view.term.number)
    try:
        is_fenced = reconcile_step(member, view, own_report, waited_s)
        if is_fenced and not standby.find_writer(view.term, view.reports(member.layer, member.remote_addresses)):
            # The other site waits until it has reached the WAL position in this report. That position is final only
            # if it was read after the fencing, so read it again.
            own_report = beat_and_report(member.facts, view.term.number)
            own_report = replace(own_report, fenced=not own_report.accepts_writes)
    finally:
        sites.publish_report(member.layer, own_report)
    return bool(own_report and own_report.accepts_writes)


def reconcile_forever(member: SiteMember) -> None:
    """Run the daemon's main loop."""
    term, term_started_s, next_step_s = None, 0.0, 0.0
    last_error, is_function_installed = "", False
    for _ in polls(FOREVER, FAST_INTERVAL_S):
        now = time.monotonic()
        try:
            view = sites.read_view()
            if view.term != term:
                term, term_started_s = view.term, now
            hosts_in_charge = member.local_hosts if view.term.site == member.site else member.remote_addresses
            has_writer = standby.find_writer(view.term, view.reports(member.layer, hosts_in_charge))
            is_switching = now - term_started_s < FAST_PERIOD_S and not has_writer
            if is_switching or now >= next_step_s:
                # Half an interval is subtracted, so that a poll that comes slightly early does not skip the step.
                next_step_s = now + IDLE_INTERVAL_S - FAST_INTERVAL_S / 2
                accepts_writes = reconcile(member, view, now - term_started_s)
                if accepts_writes and member.fetch_command and not is_function_installed:
                    remote_archive.install_segment_function(member.facts, member.fetch_command)
                    is_function_installed = True
                last_error = ""
        except RECONCILE_ERRORS as error:
            if last_error != str(error):
                print(error)
                last_error = str(error)


def may_start_patroni(member: SiteMember) -> bool:
    """Return whether Patroni may start, because this site is either in charge or a standby cluster.

    If the other site is in charge and this site is not a standby cluster yet, this function fences it. Without the
    fence, a new site would bootstrap a database of its own.
    """
    if Path(site_state.IN_CHARGE).exists():
        # The term is saved before the gate opens, whereas the view may lag, or be missing.
        term = records.read_or(Term, Path(site_state.TERM_FILE), Term(1, member.site))
        local_reports: dict[str, Report] = {}
        with suppress(HostError):
            local_reports = sites.read_view().reports(member.layer, member.local_hosts)
        return not note_lost_site(member.facts, term, local_reports.values())
    config_json = Dcs(member.facts).read(CONFIG)
    if STANDBY_KEY in json.loads(config_json or "{}"):
        return True
    if Path(site_state.STANDBY).exists():
        set_standby_cluster(member, config_json, FENCED_CONFIG)
    return False


def clone(member: SiteMember) -> None:
    """Wait for a writer at the other site, then exec pg_basebackup from it. Raises one of `RECONCILE_ERRORS`."""
    facts = member.facts
    # No timeout: the other site may be down for any length of time, and there is no other source.
    for _ in polls(FOREVER, IDLE_INTERVAL_S):
        if (view := sites.read_view()).term.site == member.site:
            break
        if writer := standby.find_writer(view.term, view.reports(member.layer, member.remote_addresses)):
            config_json = Dcs(facts).read(CONFIG)
            set_standby_cluster(member, config_json, build_standby_config(member, writer))
            conninfo, environment = build_login(facts, member.remote_addresses[writer], "replicator")
            argv = [f"{facts.bin_dir}/pg_basebackup", "--checkpoint=fast", "-D", facts.data, "-d", conninfo]
            files.remove(facts.corrupt_marker)
            os.execve(argv[0], argv, environment)  # noqa: S606
    raise HostError("this site is in charge, so its members must be cloned from its leader, not from the other site")


def fetch(member: SiteMember, name: str, path: Path) -> bool:
    """Fetch a segment that the other site's writer can no longer stream; return False for any other file.

    Other files are refused at once, without asking the other site, because a slow answer would delay a site switch.
    Raises one of `RECONCILE_ERRORS`.
    """
    view = sites.read_view()
    remote_reports = view.reports(member.layer, member.remote_addresses)
    writer = standby.find_writer(view.term, remote_reports)
    if not writer or not SEGMENT.fullmatch(name):
        return False
    if segment_start_lsn(name, member.facts) >= standby.parse_history(remote_reports[writer]).oldest_lsn:
        return False
    # After a start PostgreSQL asks the archive first, for every segment since its last restartpoint. A segment
    # that is already on the local disk is not fetched again.
    if remote_archive.has_complete_segment(member.facts, name):
        return False
    remote_archive.fetch(member.facts, member.remote_addresses[writer], name, path)
    return True


def main(facts_path: str, settings_path: str, verb: str, *args: str) -> None:
    """Run a verb."""
    settings = read_config_files([settings_path]) | {"facts": records.dump(read_facts(facts_path))}
    member = records.load(SiteMember, settings)
    if verb == "prepare":
        wait_until("a report of which site is in charge", lambda: may_start_patroni(member), PREPARE_TIMEOUT_S)
    elif verb == "fetch":
        sys.exit(0 if fetch(member, args[0], Path(args[1])) else 1)
    else:
        {"run": reconcile_forever, "clone": clone}[verb](member)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except RECONCILE_ERRORS as error:
        sys.exit(str(error))
