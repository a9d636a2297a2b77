"""Restoring a data directory from the repositories."""

from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor

from holdfast.host.errors import Failed
from holdfast.model.backup_schedule import DATA_TIMEOUT_S

from .engine import DATABASES, PGBACKREST, Info, info, pgbackrest, repositories, settings, stanzas

# What a repository says that is well, but has no backup of a database: it does not know it, or has only its WAL.
NO_BACKUP = (1, 2)


def restore(
    data: str, what: str, target: str, repository: int | None, database: str = "", timeline: int | None = None
) -> None:
    """Restore a data directory. A server that starts there replays the WAL up to the target, and is then promoted.

    ``timeline``: where the target is, when it is not on the one that led to the present.
    """
    if bool(target) != (what in ("time", "xid", "lsn")):
        raise Failed(f"restore to {what} takes {'no' if target else 'a'} target")
    stanza = database or stanza_of(data)
    # The end of the WAL is the engine's default, and needs no word on what to do there.
    recovery = [] if what == "latest" else [f"--type={what}", "--target-action=promote"]
    recovery += [f"--target={target}"] if target else []
    recovery += [f"--repo={repository}"] if repository else []
    recovery += [f"--target-timeline={timeline}"] if timeline else []
    fetch = restore_command(data, stanza, [repository] if repository else statuses(stanza)[0])
    recovery.append(f"--recovery-option=restore_command={fetch}")
    words = (f"--pg1-path={data}", "--delta", "--log-level-console=info", *recovery, "restore")
    said = pgbackrest(DATABASES, stanza, *words, timeout_s=DATA_TIMEOUT_S)
    print("\n".join(line.partition("INFO: ")[2] for line in said.splitlines() if "restore backup set" in line))


def restore_command(data: str, stanza: str, numbers: Iterable[int]) -> str:
    """Return the command line by which a server gets a WAL file, from the first repository that has it.

    The engine's own asks all of them, and waits for a dead one half a minute, for each file again.
    """
    get = f'{PGBACKREST} --config={DATABASES} --pg1-path={data} --stanza={stanza} --repo=$repo archive-get %f "%p"'
    return f"for repo in {' '.join(map(str, numbers))}; do {get} && exit; done; exit 1"


def statuses(stanza: str) -> tuple[dict[int, Info], list[str]]:
    """Return what each repository that answers says of a database, by its number, and why the others do not."""

    def ask(number: int) -> Info | str:
        try:
            status: Info = info(DATABASES, stanza, number)[0]["status"]
        except Failed as error:
            return f"{location_of(number)}: {error}"
        return status

    numbers = repositories(DATABASES)
    with ThreadPoolExecutor(len(numbers)) as pool:
        answers = dict(zip(numbers, pool.map(ask, numbers), strict=True))
    answered = {number: each for number, each in answers.items() if not isinstance(each, str)}
    return answered, [each for each in answers.values() if isinstance(each, str)]


def is_backed_up(data: str) -> bool:
    """Tell whether any repository has a backup of the database that belongs into a folder.

    Raises Failed when none has, but some did not answer: they may have the only one.
    """
    answered, reasons = statuses(stanza_of(data))
    if any(each["code"] == 0 for each in answered.values()):
        return True
    reasons += [
        f"{location_of(number)}: {each['message']}"
        for number, each in answered.items()
        if each["code"] not in NO_BACKUP
    ]
    if reasons:
        raise Failed("; ".join(reasons))
    return False


def location_of(number: int) -> str:
    """Return where a repository is."""
    options = settings(DATABASES)["global"]
    words = (options.get(f"repo{number}-{name}") for name in ("host", "s3-bucket", "sftp-host"))
    return next((each for each in words if each), "this host")


def stanza_of(data: str) -> str:
    """Return what the database is called whose files are in a folder; of any other folder, the only one."""
    found = settings(DATABASES)
    names = stanzas(DATABASES)
    own = [name for name in names if found[name]["pg1-path"] == data.rstrip("/")]
    if not own and len(names) != 1:
        raise Failed(f"{data} belongs to no database that is backed up")
    return (*own, *names)[0]
