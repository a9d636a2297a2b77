"""List and announce an application's releases, and choose the one to roll back to."""

import asyncio
from collections.abc import Iterator, Sequence
from pathlib import PurePosixPath
from typing import Any

from rich.text import Text

from holdfast.cli.page import Line, as_page, columns, heading_row, make_line
from holdfast.common.errors import UsageError
from holdfast.common.text import clean, format_timestamp
from holdfast.config.sources.recipe import release_directories
from holdfast.core.cluster import Cluster
from holdfast.features.alerts.steps import announce
from holdfast.features.show.command import pull_history
from holdfast.host import records
from holdfast.state.release_log import LoggedRelease, read_release_log
from holdfast.state.releases import Releases

# As in git, a shorter prefix of a name is more likely a mistake.
_MIN_PREFIX_LENGTH = 4


def list_releases(cluster: Cluster, application: str) -> list[dict[str, Any]]:
    """Return the releases of all operators as JSON data, oldest first. The state is "live", "kept" or ""."""
    if not cluster.vault.is_new:
        asyncio.run(pull_history(cluster))
    history = Releases.beside(cluster.file).history(application)
    log = read_release_log(cluster.file, application)
    logged_names = {entry.record.name for entry in log}
    # Versions before 2.0 kept no log.
    rows = [_row(name) for name in history if name not in logged_names]
    rows += [_row(entry.record.name, entry) for entry in log]
    latest_rows = {row["release"]: row for row in rows}
    for name in history:
        latest_rows[name]["state"] = "live" if name == history[-1] else "kept"
    return rows


def _row(name: str, entry: LoggedRelease | None = None) -> dict[str, Any]:
    return {
        "release": name,
        "state": "",
        "begun": entry.run.begun if entry else "",
        "by": entry.run.by if entry else "",
        "commit": records.dump(entry.record.commit) if entry else None,
        "outcome": entry.outcome if entry else "released",
        "old_code_failure": entry.record.old_code_failure if entry else "",
    }


@as_page
def release_lines(rows: Sequence[dict[str, Any]]) -> Iterator[Line]:
    """Render the result of `list_releases`."""
    if not rows:
        yield make_line("nothing was released from this folder: if the cluster already runs, use holdfast join")
        return
    heading = heading_row("release", "state", "begun (UTC)", "who", "commit", "outcome")
    yield from columns([heading, *map(_cells, rows)])
    if any(row["commit"] and row["commit"]["is_dirty"] for row in rows):
        yield make_line(("+ with uncommitted changes", "dim"))


def _cells(row: dict[str, Any]) -> tuple[Text, ...]:
    commit, outcome = row["commit"], row["outcome"]
    if row["old_code_failure"]:
        outcome += f"; older releases fail with its schema: {row['old_code_failure']}"
    return (
        Text(row["release"][:12], "bold" if row["state"] else "dim"),
        Text(row["state"]),
        Text(format_timestamp(row["begun"])),
        Text(clean(row["by"])),
        Text(clean(f"{commit['id'][:8]}{'+' * commit['is_dirty']} {commit['subject'][:30]}") if commit else ""),
        Text(clean(outcome), "green" if outcome == "released" else "yellow"),
    )


def announce_outcome(cluster: Cluster, application: str) -> None:
    """Tell the alert receivers that want to know how an application's latest release or rollback has ended."""
    latest = read_release_log(cluster.file, application)[-1]
    record = latest.record
    commit = f", commit {record.commit}" if record.commit else ""
    announce(cluster, f"{application} {record.name[:12]}: {latest.outcome} ({latest.run.by}{commit})")


def find_kept_release(history: Sequence[str], log: Sequence[LoggedRelease], prefix: str) -> str:
    """Return the release of ``history`` whose name or git commit begins with ``prefix``. Raises UsageError."""
    commits = {(entry.record.name, entry.record.commit) for entry in log if entry.record.name in history}
    # Two releases may differ only in their dependencies, which the name of their folder shows.
    folders = {name: PurePosixPath(release_directories("", name)[0]).name for name in history}
    matches = {name for name in history if name.startswith(prefix) or folders[name].startswith(prefix)}
    dirty_by_match = [(name, commit.is_dirty) for name, commit in commits if commit and commit.id.startswith(prefix)]
    # The commit as it is in git wins over the same commit with uncommitted changes.
    matches |= {name for name, is_dirty in dirty_by_match if not is_dirty} or {name for name, _ in dirty_by_match}
    if len(matches) == 1 and len(prefix) >= _MIN_PREFIX_LENGTH:
        return matches.pop()
    problem = "does not identify one release" if matches else "is not a release that is kept"
    kept = ", ".join(folders.values())
    hint = f"holdfast release list shows those ({kept or 'none yet'}), and --app selects an application"
    raise UsageError(f"{prefix!r} {problem}: {hint}")


def warn_of_newer_schema(log: Sequence[LoggedRelease], name: str) -> Iterator[str]:
    """Yield a warning for each migration that has broken the code before it, and is newer than release ``name``."""
    names = [entry.record.name for entry in log]
    # A rollback leaves the schema as it is, so what counts is when the release was first made.
    for entry in log[names.index(name) + 1 if name in names else 0 :]:
        if entry.record.old_code_failure and entry.record.name != name:
            yield (
                f"warning: older code failed after the migration of release {entry.record.name[:12]} "
                f"({entry.record.old_code_failure}), and a rollback does not undo migrations"
            )
