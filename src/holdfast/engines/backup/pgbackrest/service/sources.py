"""Choose the database server (*member*) that a backup reads from. A member marked as corrupt is the last choice.

The marker is the file DATA_DIRECTORY.corrupt beside a member's data directory. The host that makes the backup
reads and writes this file over pgBackRest's own connection. It does so with the commands `repo-ls` and `repo-put`,
by passing the parent of the member's data directory as if that were a repository.
"""

import re
import socket
from collections.abc import Mapping, Sequence
from pathlib import Path

from holdfast.host import commands
from holdfast.host.errors import HostError

from .engine import (
    CONNECT_TIMEOUT_S,
    PGBACKREST,
    QUERY_TIMEOUT_S,
    REPOSITORY_CONFIG,
    checked_stdout,
    format_config,
    read_config,
)

# A member's pgBackRest options, without their prefix ``pgN-``. The member on this host has no option "host".
Source = Mapping[str, str]
PAGE_ERROR = re.compile(
    r"WARN: (?:invalid page checksums? found|page misalignment) in file (?:([\w.-]+):)?(/[^\s:]+)"
)


def reachable_sources(stanza: str) -> list[Source]:
    """Return the reachable members of a database. pgBackRest would wait minutes for an unreachable member."""
    sources = dict[str, dict[str, str]]()
    for name, value in read_config(REPOSITORY_CONFIG)[stanza].items():
        prefix, _, option = name.partition("-")
        sources.setdefault(prefix, {})[option] = value
    return [source for source in sources.values() if _is_reachable(source)]


def _is_reachable(source: Source) -> bool:
    try:
        if "host" in source:
            socket.create_connection((source["host"], int(source["host-port"])), CONNECT_TIMEOUT_S).close()
    except OSError:
        return False
    return True


def write_settings(path: Path, stanza: str, sources: Sequence[Source]) -> None:
    """Write a copy of `REPOSITORY_CONFIG` to ``path``. The copy lists only ``sources`` as the database's members.

    pgBackRest reads from the first replica among them.
    """
    config = read_config(REPOSITORY_CONFIG)
    config[stanza] = {
        f"pg{number}-{option}": value
        for number, source in enumerate(sources, start=1)
        for option, value in source.items()
    }
    path.write_text(format_config(config))


def is_known_uncorrupted(stanza: str, source: Source) -> bool:
    """Return whether a member has no corruption marker; False if that cannot be checked."""
    try:
        return _marker_name(source) not in _run_repo_command(stanza, source, "repo-ls").splitlines()
    except HostError:
        return False


def mark_corrupt_sources(stanza: str, sources: Sequence[Source], backup_output: str) -> str:
    """Mark a member as corrupt if the backup found damaged pages in its files.

    Returns a message that names each such host and up to three of its damaged files; "" if nothing is damaged.
    """
    page_errors = PAGE_ERROR.findall(backup_output)
    findings = []
    for source in sources:
        if paths := [path for host, path in page_errors if host == source.get("host", "")]:
            finding = f"damaged pages on host {source.get('host', socket.gethostname())} in {', '.join(paths[:3])}"
            try:
                _run_repo_command(
                    stanza, source, "repo-put", _marker_name(source), stdin_text=f"a backup found {finding}\n"
                )
            except HostError as error:
                finding += f" (that member could not be marked as corrupt: {error})"
            findings.append(finding)
    return " and ".join(findings)


def _marker_name(source: Source) -> str:
    return f"{Path(source['path']).name}.corrupt"


def _run_repo_command(stanza: str, source: Source, *command: str, stdin_text: str = "") -> str:
    options = [f"--repo1-{option}={value}" for option, value in source.items() if option.startswith("host")]
    if options:
        # The member's host must ignore its own configuration, or it would encrypt the marker like a backup.
        options.append("--repo1-host-config=/dev/null")
    options.append(f"--repo1-path={Path(source['path']).parent}")
    argv = (PGBACKREST, "--no-config", f"--stanza={stanza}", *options, *command)
    return checked_stdout(commands.run(argv, QUERY_TIMEOUT_S, stdin_data=stdin_text.encode()))
