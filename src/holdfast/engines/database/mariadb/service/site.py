"""Manage one member of a database that runs at two sites: galera-tool site FACTS SETTINGS

One site is *in charge* and takes writes; the other one is the standby. Every member keeps itself read-only unless its
site may write, and reports its state to the other site. The member named in the table ``holdfast.writer`` also
carries out the steps that `standby.py` chooses.

The steps depend on two records in the database. The *heartbeat* shows which site wrote last, and in which *term* (a
number that rises with each site switch). The *lineage* says where this site's data comes from.
"""

import sys
import time
from collections.abc import Iterable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any
from uuid import uuid4

from holdfast.core.contract.hooks.site_state import Report, SiteView
from holdfast.host import files, records, sites
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER, polls

from . import replication
from .accounts import REPLICATION_ACCOUNT
from .counters import advance_all
from .datadir import move_to_quarantine
from .facts import COPIES, TAKEOVER_FILE, GaleraFacts, read_facts
from .replication import TIMEOUT_S, ReplicationSource, disconnect, read_last_logged_number, read_link
from .second_copy import lacks_partner
from .session import MISSING_OBJECT_ERRORS, Session, SqlError, is_writable, kill_session, list_client_sessions, quoted
from .standby import Heartbeat, Lineage, Step, count_margins, leading_step, may_write, standby_step

POLL_S, HEARTBEAT_INTERVAL_S, RETRY_S = 0.25, 1.0, 2.0
# The time until the routers of both sites have marked a member as down. The other site's routers are the slower ones:
# they need two checks, a second apart.
ROUTER_NOTICE_S = 2.5
HEARTBEAT_TABLE, LINEAGE_TABLE = f"{REPLICATION_ACCOUNT}.heartbeat", "holdfast.lineage"
# LookupError and TypeError are included because the details in the other site's reports are not validated.
RECONCILE_ERRORS = (HostError, OSError, ValueError, LookupError, TypeError)
_MEMBERSHIP = """SELECT JSON_ARRAY((SELECT name FROM holdfast.writer), (SELECT cluster_uuid FROM mysql.wsrep_cluster),
    JSON_ARRAYAGG(node_name)) FROM mysql.wsrep_cluster_members"""


@dataclass(frozen=True, slots=True)
class SiteMember:
    """A member of one site.

    - ``local_hosts``: the hosts of its own site.
    - ``remote_hosts``: name → address of the other site's hosts.
    - ``remote_domain``: the other site's GTID domain.
    - ``password``: the password of the replication account.
    """

    facts: GaleraFacts
    session: Session
    layer: str
    site: str
    local_hosts: list[str]
    remote_hosts: dict[str, str]
    remote_domain: int
    password: str

    def source(self, host: str) -> ReplicationSource:
        """Return the other site's member on ``host`` as a source to replicate from."""
        return ReplicationSource(self.facts, self.remote_hosts[host], self.password, self.remote_domain)

    def read_heartbeat_and_lineage(self) -> tuple[Heartbeat, Lineage]:
        """Read the heartbeat and the lineage from the database."""
        heartbeat = records.parse(Heartbeat, self._read_value(HEARTBEAT_TABLE))
        return heartbeat, records.parse(Lineage, self._read_value(LINEAGE_TABLE))

    def _read_value(self, table: str) -> str:
        """Return the JSON in a table's only row; "{}" if the row or the table is missing."""
        try:
            return "".join(self.session.query(f"SELECT value FROM {table}")) or "{}"  # noqa: S608
        except SqlError as error:
            if error.code in MISSING_OBJECT_ERRORS:
                return "{}"
            raise

    def write_value(self, table: str, value: Heartbeat | Lineage) -> None:
        """Store a value as the only row of a table, creating the table if needed."""
        for statement in (
            f"CREATE TABLE IF NOT EXISTS {table} (number BIGINT PRIMARY KEY, value TEXT NOT NULL) ENGINE=InnoDB",
            f"REPLACE INTO {table} VALUES (0, {quoted(records.to_json(value))})",  # noqa: S608
        ):
            self.session.query(statement, TIMEOUT_S)

    def write_heartbeat(self, previous: Heartbeat, term: int, *, final: bool = False) -> None:
        """Write the heartbeat that follows ``previous``.

        The update changes the row's key, so that replication fails if it ever skips or repeats a heartbeat.
        """
        heartbeat = Heartbeat(
            previous.number + 1, self.site, term, final, previous.origin or uuid4().hex, time.time()
        )
        assignments = f"SET number = {heartbeat.number}, value = {quoted(records.to_json(heartbeat))}"
        self.session.query(f"UPDATE {HEARTBEAT_TABLE} {assignments} WHERE number = {previous.number}", TIMEOUT_S)


def load_site_member(facts: GaleraFacts, session: Session, settings_file: Path) -> SiteMember:
    """Return this host's member, as the settings file describes it. Raises OSError, MalformedError."""
    settings = records.read(dict[str, Any], settings_file)
    return SiteMember(
        facts,
        session,
        layer=settings["layer"],
        site=settings["site"],
        local_hosts=settings["near"],
        remote_hosts=settings["far"],
        remote_domain=settings["far_domain"],
        password=settings["password"],
    )


def lead(member: SiteMember, view: SiteView) -> None:
    """Take the next step of the site in charge."""
    heartbeat, lineage = member.read_heartbeat_and_lineage()
    remote_reports = view.reports(member.layer, member.remote_hosts)
    step = leading_step(member.site, view.term, heartbeat, lineage, remote_reports)
    if step is Step.FOLLOW:
        follow(member, view, lineage)
    elif step is Step.TAKE_OVER and not read_link(member.session).busy:
        disconnect(member.session)
        if not heartbeat.site:
            member.write_value(HEARTBEAT_TABLE, heartbeat)
        heartbeat, _ = member.read_heartbeat_and_lineage()
        takeover_number = read_last_logged_number(member.session, member.facts.gtid_domain)
        member.write_value(LINEAGE_TABLE, Lineage(takeover_number, heartbeat.token))
        skip_lost_ids(member, view, heartbeat)
        member.write_heartbeat(heartbeat, view.term.number)
        print("this site may write")
    elif step is Step.WRITE_HEARTBEAT and abs(time.time() - heartbeat.written_at) > HEARTBEAT_INTERVAL_S - POLL_S:
        if lineage.source_history:
            disconnect(member.session)
            member.write_value(LINEAGE_TABLE, replace(lineage, source_history=""))
        skip_lost_ids(member, view, heartbeat)
        member.write_heartbeat(heartbeat, view.term.number)


def skip_lost_ids(member: SiteMember, view: SiteView, heartbeat: Heartbeat) -> None:
    """Advance the id counters past those of a lost site. Clients cannot write before the next heartbeat."""
    if margin_count := count_margins(member.site, view.term, heartbeat):
        advance_all(member.session, {}, margin_count)


def _reports_of_current_term(view: SiteView, layer: str, hosts: Iterable[str]) -> dict[str, Report]:
    return {host: report for host, report in view.reports(layer, hosts).items() if report.term == view.term.number}


def stand_by(member: SiteMember, view: SiteView, active_hosts: set[str]) -> None:
    """Take the next step of the standby site. ``active_hosts`` are the members now in its Galera cluster."""
    local_reports = _reports_of_current_term(view, member.layer, active_hosts)
    remote_reports = _reports_of_current_term(view, member.layer, member.remote_hosts)
    if not all(host in local_reports and local_reports[host].fenced for host in active_hosts):
        return
    heartbeat, lineage = member.read_heartbeat_and_lineage()
    remote_writer = max((host for host, report in remote_reports.items() if report.accepts_writes), default="")
    step = standby_step(member.site, view.term, heartbeat, lineage, remote_reports.get(remote_writer))
    if step is Step.HAND_OVER:
        member.write_heartbeat(heartbeat, view.term.number, final=True)
        print("this site has stopped writing")
    elif step is Step.REVERSE_REPLICATION:
        takeover_number = remote_reports[remote_writer].details["opened"]
        record_source(member, lineage, remote_reports[remote_writer], takeover_number)
    elif step is Step.COPY:
        copy_other_site(member, remote_writer, remote_reports[remote_writer])
    elif step is Step.FOLLOW and (error := read_link(member.session).broken):
        print(f"replication has ended with error {error}")
        copy_other_site(member, remote_writer, remote_reports[remote_writer])
    elif step is Step.FOLLOW:
        follow(member, view, lineage)


def record_source(member: SiteMember, lineage: Lineage, writer_report: Report, start_number: int) -> None:
    """Record that this site's data equals that of the other site's writer as of transaction ``start_number``."""
    stale_number = read_last_logged_number(member.session, member.remote_domain)
    lineage = replace(lineage, source_history=writer_report.details["history"], is_copying=False)
    member.write_value(LINEAGE_TABLE, replace(lineage, start_number=start_number, stale_number=stale_number))


def follow(member: SiteMember, view: SiteView, lineage: Lineage) -> None:
    """Replicate from one of the other site's members whose history is ``lineage.source_history``."""
    remote_reports, link = view.reports(member.layer, member.remote_hosts), read_link(member.session)
    sources = {
        member.remote_hosts[host]: host
        for host, report in remote_reports.items()
        if report.details["history"] == lineage.source_history
    }
    if not sources or link.busy or (link.runs and link.address in sources):
        return
    disconnect(member.session)
    host, last_number = max(sources.values()), read_last_logged_number(member.session, member.remote_domain)
    # If the binlog still ends at ``stale_number``, nothing has been replicated from this source yet.
    after_number = lineage.start_number if last_number == lineage.stale_number else last_number
    replication.connect(member.session, member.source(host), after_number)
    print(f"this site follows {host}")


def copy_other_site(member: SiteMember, host: str, writer_report: Report) -> None:
    """Replace this site's data with that of the other site's writer, which runs on ``host``.

    The old data is not touched until the other site's whole dump has arrived. Before it is replaced, the old data is
    dumped into a quarantine folder.
    """
    heartbeat, lineage = member.read_heartbeat_and_lineage()
    if heartbeat.origin not in ("", writer_report.details["origin"]):
        raise HostError(
            "the other site's database was created separately and may be empty: this site's data is left unchanged"
        )
    fetched_dump = replication.fetch(member.source(host), COPIES / "other-site.sql.gz")
    disconnect(member.session)
    if not lineage.is_copying:
        # If this site wrote the last heartbeat, its data may contain writes that the other site lacks. Such data has
        # a quarantine folder of its own, so that a later dump of merely outdated data never displaces it.
        quarantine_folder = COPIES / ("diverged" if heartbeat.site == member.site else "outdated")
        dump_folder = COPIES / "dump"
        replication.dump(dump_folder / "all.sql.gz")
        move_to_quarantine(dump_folder, quarantine_folder)
    # Check the term again, because this site may have been put in charge while the dumps were running.
    if sites.read_view().term.site != member.site:
        member.write_value(LINEAGE_TABLE, Lineage(is_copying=True))
        replication.load(fetched_dump)
        record_source(member, Lineage(), writer_report, fetched_dump.start_number)
    fetched_dump.file.unlink()


def set_writable(session: Session, writable: bool) -> None:
    """Allow or refuse writes of clients. The server first waits for commits that are under way."""
    if is_writable(session) != writable:
        session.query(f"SET GLOBAL read_only = {int(not writable)}", TIMEOUT_S)


def demote(session: Session) -> None:
    """Stop writes, then end all sessions. A remaining session would read stale rows once the other site writes."""
    set_writable(session, False)
    # Wait until the routers have noticed. A client whose session is killed before that would reconnect at once.
    time.sleep(ROUTER_NOTICE_S)
    for session_id in list_client_sessions(session):
        kill_session(session, session_id)


def read_membership(session: Session) -> tuple[str | None, str, list[str]]:
    """Wait until this member has applied all commits, and return the writer, the cluster's UUID and its members.

    Raises HostError if the member has no quorum.
    """
    session.query("SET wsrep_dirty_reads = OFF, wsrep_sync_wait = 1")
    try:
        (answer,) = session.query(_MEMBERSHIP)
    except SqlError:
        # Reset wsrep_sync_wait after a failure too. If it stayed set while there is no quorum, every later statement
        # of this session would fail, including the one that makes this member read-only.
        session.query("SET wsrep_sync_wait = 0")
        raise
    session.query("SET wsrep_sync_wait = 0")
    return records.parse(tuple[str | None, str, list[str]], answer)


def reconcile(member: SiteMember) -> Report:
    """Take one step, and return this member's report. Raises one of `RECONCILE_ERRORS`."""
    session, view = member.session, sites.read_view()
    # A member without a partner is read-only already, but has clients.
    last_report = sites.read_fresh_report(member.layer)
    if view.term.site != member.site and (is_writable(session) or (last_report and last_report.accepts_writes)):
        demote(session)
    writer, cluster_uuid, active_hosts = read_membership(session)
    if writer != member.facts.host:
        disconnect(session)
    elif view.in_charge:
        lead(member, view)
    elif view.term.site != member.site:
        stand_by(member, view, set(member.local_hosts).intersection(active_hosts))
    heartbeat, lineage = member.read_heartbeat_and_lineage()
    accepts_writes = view.in_charge and may_write(member.site, view.term, heartbeat, lineage)
    if not accepts_writes:
        set_writable(session, False)
    elif not is_writable(session) and not lacks_partner(member.facts):
        set_writable(session, True)
    is_own_heartbeat = heartbeat.site == member.site
    is_following = bool(
        lineage.source_history and not is_own_heartbeat and (writer != member.facts.host or read_link(session).runs)
    )
    history = f"{cluster_uuid}/{lineage.takeover_number}" if is_own_heartbeat else None
    details = {
        "history": history,
        "origin": heartbeat.origin,
        "opened": lineage.takeover_number,
        "token": lineage.takeover_token,
    }
    complete_until = 0.0 if lineage.is_copying else heartbeat.written_at
    return Report(
        term=view.term.number,
        accepts_writes=accepts_writes,
        fenced=not accepts_writes,
        is_following=is_following,
        position=[heartbeat.number],
        complete_until=complete_until,
        details=details,
    )


def main(member: SiteMember) -> None:
    """Reconcile this member until systemd stops this daemon.

    After a failure it pauses for `RETRY_S`. An error that repeats is logged only once.
    """
    logged_error = ""
    for _ in polls(FOREVER, RETRY_S):
        try:
            for _ in polls(FOREVER, POLL_S):
                sites.publish_report(member.layer, report := reconcile(member))
                takeover_number = report.details["opened"]
                if takeover_number not in (0, records.read_or(int, TAKEOVER_FILE, 0)):
                    files.replace(TAKEOVER_FILE, str(takeover_number))
                logged_error = ""
        except RECONCILE_ERRORS as error:
            if logged_error != str(error):
                print(error)
            logged_error = str(error)


if __name__ == "__main__":
    main(load_site_member(read_facts(sys.argv[1]), Session(), Path(sys.argv[2])))
