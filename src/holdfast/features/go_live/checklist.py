"""The checklist for going live. Both `holdfast check go-live` and its documentation page are built from `ITEMS`."""

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import StrEnum
from typing import NamedTuple

from holdfast.cli.aliases import respell_command
from holdfast.common.errors import KnownError
from holdfast.common.finding import Severity
from holdfast.common.text import counted, format_list, unique
from holdfast.common.verdict import Verdict
from holdfast.config.options import ssh
from holdfast.core.contract.hooks import canary_result
from holdfast.core.contract.hooks.backups import BackupListing
from holdfast.core.contract.hooks.monitoring import MonitoringOptions
from holdfast.core.plan.plan import Plan
from holdfast.core.status.judgement import HEALTHY, UNKNOWN
from holdfast.core.status.status import Status, summarize_problems
from holdfast.engines.backup.status import OVERDUE_AFTER_S
from holdfast.features.audit import tls
from holdfast.features.design_document.subject import RunRecord, Subject

# Tests older than this no longer count as evidence.
MAX_TEST_AGE = timedelta(days=30)


class Result(StrEnum):
    """The result of checking an item.

    ``OPEN`` means that the item is not done yet, ``UNKNOWN`` that the check got no answer, and ``MANUAL`` that only a
    person can check the item.
    """

    OK = "ok"
    SKIPPED = "skipped"
    MANUAL = "manual"
    UNKNOWN = "unknown"
    OPEN = "open"


class Outcome(NamedTuple):
    """An item's result and the reason for it."""

    result: Result
    reason: str = ""


@dataclass(frozen=True, slots=True)
class ChecklistFacts:
    """The inputs of the checks. The callables query the servers, and raise KnownError if they get no answer."""

    subject: Subject
    now: datetime
    status: Callable[[], Status]
    plan: Callable[[], Plan]
    backups: Callable[[], Collection[BackupListing]]
    expected_backups: Callable[[], set[str]]
    canaries: Callable[[], Collection[canary_result.Canary]]
    handshakes: Callable[[], Collection[tls.Handshake]]


@dataclass(frozen=True, slots=True)
class Item:
    """An item of the checklist.

    - ``goal``: the condition to be met, as a sentence.
    - ``remedy``: how to meet it, in Markdown.
    - ``page``: the page of the documentation that explains it, relative to ``docs/how-to``.
    - ``judge``: the function that checks the item, or None if a person must check it.
    """

    name: str
    goal: str
    remedy: str
    page: str
    judge: Callable[[ChecklistFacts], Outcome] | None = None


def _make_outcome(problems: Iterable[str], doubts: Iterable[str] = ()) -> Outcome:
    """Return OPEN if there are problems, else UNKNOWN if there are ``doubts`` (unanswered checks), else OK."""
    if problem_texts := unique(problems):
        return Outcome(Result.OPEN, "; ".join(problem_texts))
    if doubt_texts := unique(doubts):
        return Outcome(Result.UNKNOWN, "; ".join(doubt_texts))
    return Outcome(Result.OK)


def _require(is_met: bool, reason: str) -> Outcome:
    return _make_outcome(() if is_met else (reason,))


def _check_design(facts: ChecklistFacts) -> Outcome:
    return _make_outcome(finding.message for finding in facts.subject.findings if finding.severity != Severity.LOW)


def _check_patching(facts: ChecklistFacts) -> Outcome:
    return _require(bool(facts.subject.spec.patch_every), "the cluster file has no schedule under `patch`")


def _check_operators(facts: ChecklistFacts) -> Outcome:
    count = len({key for key in facts.subject.spec.ssh.operators.values() if not ssh.find_key_weakness(key)})
    return _require(count > 1, f"the cluster file lists {counted(count, 'operator')} with a strong key of their own")


def _check_heartbeat(facts: ChecklistFacts) -> Outcome:
    layers = facts.subject.spec.layers.values()
    return _require(any(MonitoringOptions.of(layer).has_heartbeat for layer in layers), "`heartbeat` is not set")


def _check_applied(facts: ChecklistFacts) -> Outcome:
    plan = facts.plan()
    pending = [] if plan.is_empty else [f"{counted(len(plan.changes) + len(plan.moves), 'change')} pending"]
    interrupted = ["a command was interrupted"] if plan.unfinished else []
    return _make_outcome(pending + interrupted, (f"{host} does not answer" for host in plan.unreachable))


def _check_health(facts: ChecklistFacts) -> Outcome:
    status = facts.status()
    if status.health != HEALTHY:
        result = Result.UNKNOWN if status.health == UNKNOWN else Result.OPEN
        return Outcome(result, summarize_problems(status))
    return _make_outcome(f"warning {code.name}" for _, reading in status.members for code in reading.warnings)


def _check_certificate(facts: ChecklistFacts) -> Outcome:
    if facts.subject.spec.edge.is_behind_balancer:
        return Outcome(Result.MANUAL, "visitors come through a load balancer: open the site in a browser")
    if not (handshakes := facts.handshakes()):
        return Outcome(Result.SKIPPED, "the cluster has no edge")
    failures = (handshake for handshake in handshakes if handshake.error)
    errors = (f"no handshake with {failure.endpoint.host}: {failure.error}" for failure in failures)
    return _make_outcome((finding.message for finding in tls.judge_handshakes(handshakes, facts.now)), errors)


_NO_STORAGE = Outcome(Result.OPEN, "the cluster file names no off-site storage")


def _check_off_site(facts: ChecklistFacts, find_problem: Callable[[BackupListing], str]) -> Outcome:
    """Check the backups of every database and application in each off-site storage.

    ``find_problem`` returns the problem of one repository, or "".
    """
    if not facts.subject.offsite_locations:
        return _NO_STORAGE
    expected_names = facts.expected_backups()
    problems: list[str] = []
    doubts: list[str] = []
    if not expected_names:
        return Outcome(Result.OPEN, "nothing is backed up: there is no database, and no folder under `files`")
    for storage in facts.subject.offsite_locations:
        repos = [repo for repo in facts.backups() if repo.location == storage and repo.database in expected_names]
        problems += [f"{repo.database} on {storage}: {reason}" for repo in repos if (reason := find_problem(repo))]
        if missing_names := sorted(expected_names - {repo.database for repo in repos}):
            doubts.append(f"{storage} lists no backup of {format_list(missing_names)}")
    return _make_outcome(problems, doubts)


def _check_backup(facts: ChecklistFacts) -> Outcome:
    def find_problem(repo: BackupListing) -> str:
        if repo.unrestorable_reason or repo.newest_backup_problem:
            return repo.unrestorable_reason or repo.newest_backup_problem
        ended_at = repo.backups[-1].ended
        is_overdue = (facts.now - ended_at).total_seconds() > OVERDUE_AFTER_S
        return f"the newest backup is from {ended_at:%Y-%m-%d}" if is_overdue else ""

    return _check_off_site(facts, find_problem)


def _check_restore(facts: ChecklistFacts) -> Outcome:
    def find_problem(repo: BackupListing) -> str:
        is_tested = repo.tested_at and facts.now - repo.tested_at < MAX_TEST_AGE
        return repo.problem if is_tested else f"no restore test has passed within {MAX_TEST_AGE.days} days"

    return _check_off_site(facts, find_problem)


def _check_ransomware(facts: ChecklistFacts) -> Outcome:
    if not facts.subject.offsite_locations:
        return _NO_STORAGE
    # Each canary records an attempt to delete a test file from a storage, using a server's credentials.
    attempts = [attempt for attempt in facts.canaries() if attempt.verdict is not canary_result.Verdict.UNKNOWN]
    untested_storages = sorted(set(facts.subject.offsite_locations) - {attempt.place for attempt in attempts})
    problems = (
        f"{attempt.place}: {attempt.why}"
        for attempt in attempts
        if attempt.verdict is not canary_result.Verdict.PROTECTED
    )
    return _make_outcome(problems, (f"{storage} could not be tested" for storage in untested_storages))


def _recent_records(facts: ChecklistFacts) -> list[RunRecord]:
    return [
        record
        for record in facts.subject.records
        if facts.now - datetime.fromisoformat(record.run.begun) < MAX_TEST_AGE
    ]


def _check_last_run(
    facts: ChecklistFacts, command: str, judge: Callable[[RunRecord], Outcome] = lambda _: Outcome(Result.OK)
) -> Outcome:
    """Judge the last run of a command. A later change to the cluster invalidates the run's result."""
    last_record = next((record for record in reversed(_recent_records(facts)) if record.run.command == command), None)
    command_name = respell_command(command)
    if last_record is None:
        return Outcome(Result.OPEN, f"holdfast {command_name} has not run within {MAX_TEST_AGE.days} days")
    if last_record.run.result != "done":
        return Outcome(
            Result.OPEN, f"holdfast {command_name} did not pass: see holdfast show history {last_record.run.id}"
        )
    # Look for a later apply, besides comparing the design's digest. Equal digests do not prove that the servers are
    # unchanged: the run may have used a cluster file that was not applied yet, and the digest does not cover
    # passwords or webhooks.
    applied_since = any(
        record.run.verb == "apply" and record.run.begun > last_record.run.begun for record in _recent_records(facts)
    )
    if applied_since or last_record.run.digest != facts.subject.design.digest:
        return Outcome(Result.OPEN, f"the cluster has changed since holdfast {command_name} ran on {last_record.day}")
    return judge(last_record)


def _check_alerts(facts: ChecklistFacts) -> Outcome:
    if not facts.subject.has_alert_receiver:
        return Outcome(Result.OPEN, "the cluster file names no receiver of alerts")
    return _check_last_run(facts, "alert test")


def _check_mail(facts: ChecklistFacts) -> Outcome:
    if not facts.subject.spec.mail:
        return Outcome(Result.MANUAL, "no mail service is configured; that is fine if no application needs one")
    return _check_last_run(facts, "mail test")


def _check_audit(facts: ChecklistFacts) -> Outcome:
    def judge(record: RunRecord) -> Outcome:
        if not record.results:
            return Outcome(Result.UNKNOWN, "the results of the last audit are not stored in this folder")
        serious_findings = (
            entry for entry in record.results["findings"] if Severity[entry["severity"].upper()] > Severity.LOW
        )
        return _make_outcome(
            (entry["what"] for entry in serious_findings), (entry["why"] for entry in record.results["unknown"])
        )

    return _check_last_run(facts, "audit", judge)


def _check_drills(facts: ChecklistFacts) -> Outcome:
    last_verdicts = {
        drill["name"]: drill["verdict"]
        for record in _recent_records(facts)
        for drill in record.results.get("drills", ())
    }
    if not last_verdicts:
        return Outcome(Result.OPEN, f"no drill has run on these servers within {MAX_TEST_AGE.days} days")
    return _make_outcome(
        (f"{name} failed" for name, verdict in last_verdicts.items() if verdict == Verdict.BROKEN),
        (f"{name} was inconclusive" for name, verdict in last_verdicts.items() if verdict != Verdict.KEPT),
    )


# The operator works through the items in this order. Those that change the cluster come before the tests.
ITEMS = (
    Item(
        "design",
        "The design has no known weakness",
        "`holdfast check` names a remedy for each weakness.",
        "real-servers.md",
        _check_design,
    ),
    Item(
        "patching",
        "Security updates install themselves",
        "Remove `patch: {every: never}` from the cluster file.",
        "patch.md",
        _check_patching,
    ),
    Item(
        "operators",
        "A second operator can log in",
        "List two people's keys under `ssh.operators`, and have the second person run `holdfast join`.",
        "people.md",
        _check_operators,
    ),
    Item(
        "heartbeat",
        "An outside service notices when all servers are down",
        "Set `heartbeat` in the `metrics` layer.",
        "alerts.md",
        _check_heartbeat,
    ),
    Item(
        "certificate",
        "Browsers trust the certificate",
        "Set `domains` and `acme`, or supply a certificate. `acme` needs DNS to point at the cluster, or `acme_dns`.",
        "certificates.md",
        _check_certificate,
    ),
    Item(
        "backup",
        "A recent backup is off-site",
        "Name an `s3` or `sftp` storage under `to` in the `backup` layer, apply, and run `holdfast backup run`.",
        "backups.md",
        _check_backup,
    ),
    Item(
        "restore",
        "The off-site backup has passed a restore test",
        "Run `holdfast backup prove` once per repository: it tests them in turn. "
        "Backups of files are verified automatically.",
        "backups.md",
        _check_restore,
    ),
    Item(
        "ransomware",
        "An intruder cannot delete the off-site backup",
        "Use versioned S3 and a key that cannot delete versions. With SFTP, turn on snapshots and skip this item.",
        "backups.md",
        _check_ransomware,
    ),
    Item(
        "drills",
        "The cluster has survived a drill",
        "Add `drills: {allowed: true}`, and run `holdfast drill prove` while there are no visitors yet.",
        "drills.md",
        _check_drills,
    ),
    Item("applied", "The servers match the cluster file", "Run `holdfast apply`.", "settings.md", _check_applied),
    Item(
        "health",
        "The cluster is healthy, without warnings",
        "`holdfast diagnose` says what to do.",
        "../troubleshooting.md",
        _check_health,
    ),
    Item(
        "alerts",
        "The alert receivers accept a test alert",
        "List the receivers under `alerts` in the `metrics` layer, apply, and run `holdfast alert test`.",
        "alerts.md",
        _check_alerts,
    ),
    Item(
        "mail",
        "Applications can send mail",
        "Name your mail service under `mail`, apply, and run `holdfast mail test me@example.org`.",
        "mail.md",
        _check_mail,
    ),
    Item(
        "audit",
        "The audit finds nothing serious",
        "Run `holdfast check security`, and fix every finding of medium or higher severity.",
        "audit.md",
        _check_audit,
    ),
    Item(
        "recovery-key",
        "You can manage the cluster without this computer",
        "Write down what `holdfast secret recovery-key` prints. Copy `cluster.yaml` and the files that it names.",
        "people.md",
    ),
    Item(
        "on-call",
        "An alert wakes somebody who can act",
        "Check that the test alert rings a phone, and that its owner can log in to your provider's console.",
        "../troubleshooting.md",
    ),
    Item(
        "capacity",
        "The servers can carry your busiest hour",
        "Compare your peak traffic with what `holdfast drill load` measures. Allow for one server being down.",
        "load-tests.md",
    ),
    Item(
        "dns",
        "Your domains lead to the cluster",
        "Lower their TTL a day ahead. Point the A records at the cluster, and remove the old site's AAAA records.",
        "move-in.md",
    ),
)
Checklist = tuple[tuple[Item, Outcome], ...]


def evaluate_checklist(facts: ChecklistFacts, skipped: Collection[str] = ()) -> Checklist:
    """Return every item with its outcome. Skipped items are not checked."""
    return tuple(
        (item, Outcome(Result.SKIPPED) if item.name in skipped else _evaluate_item(item, facts)) for item in ITEMS
    )


def _evaluate_item(item: Item, facts: ChecklistFacts) -> Outcome:
    try:
        return item.judge(facts) if item.judge else Outcome(Result.MANUAL)
    except KnownError as error:
        return Outcome(Result.UNKNOWN, str(error))
    except ValueError as error:
        return Outcome(Result.UNKNOWN, f"an answer cannot be read: {error}")
