"""Render backups as a table of repositories and their restorable time ranges."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime

from rich.text import Text

from holdfast.cli.page import BLANK, Line, as_page, columns, make_line
from holdfast.common.grouping import group_by_key
from holdfast.common.progress import format_decimal_size
from holdfast.common.text import clean
from holdfast.core.contract.hooks.backups import BackupListing
from holdfast.core.contract.hooks.canary_result import Canary, Verdict

_COLUMN_TITLES = ("repository", "restorable from (UTC)", "to", "backups", "size", "last restore test")
_VERDICT_MESSAGES = {
    Verdict.DELETABLE: "a thief with the keys of {} can delete these backups",
    Verdict.LOCKED: "a thief with the keys of {} cannot delete new files",
    Verdict.PROTECTED: "a thief with the keys of {} cannot delete these backups",
    Verdict.UNKNOWN: "it is unknown what a thief with the keys of {} could delete",
}


@as_page
def backups_lines(repositories: Sequence[BackupListing], canaries: Sequence[Canary] = ()) -> Iterator[Line]:
    """Render each database's repositories and their problems, followed by the ``canaries``.

    A canary records whether a server's credentials were able to delete a test file in an off-site storage.
    """
    if not repositories:
        yield make_line(("✖ there are no backups", "bold red"), ": write `backup: {}` under `layers`")
        return
    repos_by_database = group_by_key((repo.database, repo) for repo in repositories)
    for index, (database, repos) in enumerate(repos_by_database.items()):
        if index > 0:
            yield BLANK
        yield make_line((database, "bold"))
        heading = [Text(title, "dim") for title in _COLUMN_TITLES]
        yield from columns([heading, *map(_repository_row, repos)], indent=2)
        for repo in repos:
            for problem in _list_problems(repo):
                yield make_line((f"✖ {repo.location}: {problem}", "red"), indent=2, hang=2)
    if canaries:
        yield BLANK
        yield from map(_canary_line, canaries)


def _canary_line(canary: Canary) -> Line:
    message = f"{canary.place}: {_VERDICT_MESSAGES[canary.verdict].format(canary.host)}: {clean(canary.why)}"
    if canary.verdict is Verdict.PROTECTED:
        return make_line((f"✔ {message}", "green"), hang=2)
    marked_message = (f"▲ {message}", "yellow") if canary.accepted else (f"✖ {message}", "red")
    return make_line(marked_message, '. See "Out of reach of a thief" in docs/how-to/backups.md', hang=2)


def _list_problems(repo: BackupListing) -> Iterable[str]:
    if repo.unrestorable_reason:
        yield clean(repo.unrestorable_reason) + ("" if repo.problem else ": run holdfast backup run")
    if repo.newest_backup_problem:
        yield clean(repo.newest_backup_problem)
    for begin, end in repo.gaps:
        yield f"the archive has a gap: nothing from {_format_time(begin)} to {_format_time(end)} can be restored"


def _repository_row(repo: BackupListing) -> list[Text]:
    counts = Counter(backup.kind for backup in repo.backups)
    return [
        Text(repo.location, "bold"),
        Text(_format_time(repo.restorable_from)),
        Text(_format_time(repo.restorable_until)),
        Text(", ".join(f"{count} {kind}" for kind, count in counts.items()) or "none"),
        Text(format_decimal_size(sum(backup.stored_bytes for backup in repo.backups))),
        Text(_format_time(repo.tested_at, "never"), "" if repo.tested_at else "yellow"),
    ]


def _format_time(timestamp: datetime | None, placeholder: str = "-") -> str:
    return f"{timestamp.astimezone(UTC):%Y-%m-%d %H:%M:%S}" if timestamp else placeholder
