"""Read pgBackRest's configuration on this host, and run its commands."""

import configparser
import json
import re
from functools import cache
from io import StringIO
from pathlib import Path
from typing import Any

from holdfast.host import commands, files, records
from holdfast.host.errors import HostError, TimedOutError
from holdfast.host.relay import LOOPBACK
from holdfast.host.restore_tests import RestoreTest

from .s3_relay import Storage, start_relay

PGBACKREST = "/usr/bin/pgbackrest"
CONFIG_FOLDER = Path("/etc/pgbackrest")
# The configuration for this host's databases, and the one for the repositories that this host serves.
DATABASE_CONFIG, REPOSITORY_CONFIG = CONFIG_FOLDER / "pgbackrest.conf", CONFIG_FOLDER / "repository.conf"
SPOOL = Path("/var/spool/pgbackrest")
RESTORE_TESTS_FILE = SPOOL / "proofs.json"
# Generated settings are kept in /run, because they contain keys that must not stay on the disk of a removed host.
RUNTIME = Path("/run/pgbackrest")
# The timeouts for commands that contact only a repository, and for opening a TCP connection.
QUERY_TIMEOUT_S, CONNECT_TIMEOUT_S = 15, 3
# The timeout for commands that also contact the database hosts, any of which may be down.
STANZA_TIMEOUT_S = 1800
# pgBackRest's exit codes for a command and for an option that it does not know.
INVALID_COMMAND, INVALID_OPTION = 48, 31
RETRY_DETAILS = re.compile(r"raised from \S+ protocol: | \[\w+\] on \d+ retries .*")
# A part of the JSON of `pgbackrest info`.
Info = dict[str, Any]


def read_config(config_path: Path) -> configparser.ConfigParser:
    """Parse a configuration file. A missing file gives an empty configuration."""
    config = configparser.ConfigParser(strict=False, interpolation=None, delimiters=("=",))
    config.read(config_path)
    return config


def format_config(config: configparser.ConfigParser) -> str:
    """Return the text of a configuration file."""
    text = StringIO()
    config.write(text, space_around_delimiters=False)
    return text.getvalue()


def read_stanzas(config_path: Path) -> tuple[str, ...]:
    """Return the names of the stanzas. A stanza is pgBackRest's term for one database with all its members."""
    return tuple(name for name in read_config(config_path).sections() if not name.startswith("global"))


def read_repo_numbers(config_path: Path) -> tuple[int, ...]:
    """Return the numbers of the repositories."""
    options = read_config(config_path)["global"] if config_path.exists() else {}
    return tuple(sorted({int(match[1]) for name in options if (match := re.match(r"repo(\d+)-", name))}))


def repository_options(config_path: Path, repo_number: int) -> dict[str, str]:
    """Return a repository's settings without their prefix "repoN-"."""
    options, prefix = read_config(config_path)["global"], f"repo{repo_number}-"
    return {name.removeprefix(prefix): value for name, value in options.items() if name.startswith(prefix)}


def config_for_site_folder(folder: str, config_path: Path = DATABASE_CONFIG) -> Path:
    """Return a configuration file that points each off-site repository at another site's ``folder``.

    Returns ``config_path`` if ``folder`` is "". The generated file stays until the next boot, because a recovery
    reads it for each segment. It is never passed to a command that writes to a repository.
    """
    if not folder:
        return config_path
    config, derived_path = read_config(config_path), RUNTIME / f"from-{folder}.conf"
    options = config["global"]
    for name in [key for key in options if key.startswith("repo")]:
        repository, _, option = name.partition("-")
        # Only off-site repositories have a type.
        if f"{repository}-type" not in options:
            del options[name]
        elif option == "path":
            options[name] = str(Path(options[name]).with_name(folder))
    files.replace(derived_path, format_config(config), 0o600)
    return derived_path


def repository_identity(config_path: Path, repo_number: int) -> str:
    """Return a stable name for a repository. Its number is not stable: a change of the cluster file may alter it."""
    config = read_config(config_path)
    options = ("host", "s3-endpoint", "s3-bucket", "sftp-host", "path")
    values = (config.get("global", f"repo{repo_number}-{option}", fallback="") for option in options)
    return " ".join(filter(None, values))


def read_restore_tests() -> dict[str, dict[str, RestoreTest]]:
    """Return the last restore tests on this host, by stanza and then by `repository_identity`."""
    return records.read_or(dict[str, dict[str, RestoreTest]], RESTORE_TESTS_FILE, {})


def is_leader(stanza: str) -> bool:
    """Return whether a database's server runs on this host and is not a standby."""
    config = read_config(DATABASE_CONFIG)
    if stanza not in config:
        return False
    data_dir = Path(config[stanza]["pg1-path"])
    return (data_dir / "postmaster.pid").exists() and not (data_dir / "standby.signal").exists()


def base_argv(config_path: Path) -> tuple[str, ...]:
    """Return the start of a command that uses a configuration's repositories, with a relay for each bucket."""
    argv = [PGBACKREST, f"--config={config_path}"]
    for number in read_repo_numbers(config_path):
        options = repository_options(config_path, number)
        if options.get("type") == "s3":
            subdomain = f"{options['s3-bucket']}." if options["s3-uri-style"] == "host" else ""
            address = (subdomain + options["s3-endpoint"], int(options.get("storage-port", 443)))
            storage = Storage(*address, options.get("storage-ca-file"), options["s3-key"])
            port, prefix = start_relay(storage, CONFIG_FOLDER / "tls"), f"repo{number}-storage"
            argv += (f"--{prefix}-host={LOOPBACK}", f"--{prefix}-port={port}", f"--no-{prefix}-verify-tls")
    return tuple(argv)


def pgbackrest(config_path: Path, stanza: str, *arguments: str, timeout_s: commands.Limit = QUERY_TIMEOUT_S) -> str:
    """Run pgBackRest for one database and return its stdout. Raises HostError."""
    argv = (*base_argv(config_path), f"--stanza={stanza}", *arguments)
    return checked_stdout(commands.run(argv, timeout_s))


@cache
def has_repo_put() -> bool:
    """Return whether pgBackRest can store arbitrary files in a repository. The version in Debian 14 cannot."""
    return commands.run((PGBACKREST, "help", "repo-put"), QUERY_TIMEOUT_S).exit_code != INVALID_COMMAND


@cache
def damaged_page_options() -> tuple[str, ...]:
    """Return the options with which `restore` and `expire` accept a backup with damaged pages.

    Since version 2.60 they refuse it by default. Holdfast decides that itself: the backup may be the last one.
    """
    result = commands.run((PGBACKREST, "help", "restore", "checksum-page-error"), QUERY_TIMEOUT_S)
    return () if result.exit_code == INVALID_OPTION else ("--no-checksum-page-error",)


def checked_stdout(result: commands.Result) -> str:
    """Return pgBackRest's stdout. Raises HostError with pgBackRest's error message, or TimedOutError."""
    if result.timed_out:
        raise TimedOutError(result.stderr)
    if not result.ok:
        raise HostError(extract_error(result.stdout + result.stderr) or result.failure)
    return result.stdout


def extract_error(text: str) -> str:
    """Return the first error in pgBackRest's output as one line, without its code and the details of retries."""
    lines = RETRY_DETAILS.sub("", text.partition("ERROR: ")[2]).splitlines()
    if not lines:
        return ""
    # The first line has the form "[CODE]: MESSAGE". Indented lines after it are hints.
    message = lines[0].partition("]: ")[2] or lines[0]
    hints = [line.strip() for line in lines[1:] if line.startswith(" ")]
    return " ".join([message, *hints[:2]])


def query_info(config_path: Path, stanza: str, repo_number: int) -> list[Info]:
    """Return a repository's `pgbackrest info` for a database. Raises HostError if the repository does not answer."""
    info_json = pgbackrest(config_path, stanza, f"--repo={repo_number}", "--output=json", "info")
    stanza_infos: list[Info] = json.loads(info_json)
    return stanza_infos


def current_backups(stanza_infos: list[Info]) -> list[Info]:
    """Return the backups in a result of `query_info`, oldest first.

    If the database was initialised again, the backups of the former database are left out.
    """
    backups = []
    for stanza_info in stanza_infos:
        if stanza_info["db"]:
            current_id = stanza_info["db"][-1]["id"]
            backups += [backup for backup in stanza_info["backup"] if backup["database"]["id"] == current_id]
    return backups


def newest_backup_end(backups: list[Info]) -> float:
    """Return when the newest backup ended, 0 when there is none."""
    return float(backups[-1]["timestamp"]["stop"]) if backups else 0.0
