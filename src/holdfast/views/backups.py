"""Render backups as a table of repositories and their restorable time ranges."""

from collections import Counter
from collections.abc import Iterable
from datetime import UTC, datetime

from rich.console import RenderableType
from rich.text import Text

from holdfast.model.backup import BackupListing
from holdfast.model.canary import Canary, Verdict
from holdfast.model.progress import format_decimal_size
from holdfast.views.page import BLANK, Line, Page, columns, make_line
from holdfast.views.text import clean, unique

_TITLES = ("repository", "restorable from (UTC)", "to", "backups", "size", "last restore test")
_VERDICTS = {
    Verdict.DELETABLE: "a thief with the keys of {} can delete these backups",
    Verdict.LOCKED: "a thief with the keys of {} cannot delete new files",
    Verdict.PROTECTED: "a thief with the keys of {} cannot delete these backups",
    Verdict.UNKNOWN: "it is unknown what a thief with the keys of {} could delete",
}


def backups_lines(backups: Iterable[BackupListing], canaries: Iterable[Canary] = ()) -> RenderableType:
    """Render each database's repositories and their problems, followed by the ``canaries``.

    A canary is the result of trying to delete a test file in an off-site storage with the credentials of a server.
    """
    repositories = tuple(backups)
    if not repositories:
        return Page((make_line(("✖ there are no backups", "bold red"), ": add `backup: {}` under `layers`"),))
    lines: list[Line] = []
    for database in unique(repo.database for repo in repositories):
        database_repos = [repo for repo in repositories if repo.database == database]
        rows = [[Text(title, "dim") for title in _TITLES], *map(_repository_row, database_repos)]
        lines += [make_line((database, "bold")), *columns(rows, indent=2)]
        lines += [
            make_line((f"✖ {repo.location}: {problem}", "red"), indent=2, hang=2)
            for repo in database_repos
            for problem in _list_problems(repo)
        ]
        lines.append(BLANK)
    canary_lines = [_canary_line(canary) for canary in canaries]
    return Page((*lines, *canary_lines) if canary_lines else tuple(lines[:-1]))


def _canary_line(canary: Canary) -> Line:
    message = f"{canary.place}: {_VERDICTS[canary.verdict].format(canary.host)}: {clean(canary.why)}"
    if canary.verdict is Verdict.PROTECTED:
        return make_line((f"✔ {message}", "green"), hang=2)
    return make_line((f"▲ {message}", "yellow"), '. See "Out of reach of a thief" in docs/how-to/backups.md', hang=2)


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
