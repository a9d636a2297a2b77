"""Flag backups that are known to be bad. Flags are stored in the repository, so every host sees them, even a new one.

Damaged pages and files are recorded as an annotation of the backup. The results of restore tests cannot be
annotations: the tests run on other hosts, perhaps while a backup holds the lock that annotating needs. So each result
is an empty file, ``restore-tests/STANZA/FULL_BACKUP.failed`` or ``.passed``. Some versions of pgBackRest lack the
command `repo-put`. With those, the file is uploaded with `archive-push`, and so is stored in the WAL archive.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from holdfast.host.restore_tests import FAILED_TEST, repository_fault

from .engine import (
    CONFIG_FOLDER,
    DATABASE_CONFIG,
    REPOSITORY_CONFIG,
    STANZA_TIMEOUT_S,
    Info,
    has_repo_put,
    pgbackrest,
)
from .wal import current_archive, list_folders

TEST_RESULTS_FOLDER = "restore-tests"


def flag_backup(stanza: str, repo_number: int, label: str, fault: str) -> None:
    """Annotate a backup with its fault. ``fault`` completes the sentence "backup LABEL …". Raises HostError."""
    options = (f"--repo={repo_number}", f"--set={label}", f"--annotation=fault={fault}")
    pgbackrest(REPOSITORY_CONFIG, stanza, *options, "annotate", timeout_s=STANZA_TIMEOUT_S)


def faults_of(backups: Sequence[Info], test_results: Mapping[str, bool]) -> dict[str, str]:
    """Return the fault of each flagged backup, by label. ``test_results`` comes from `read_test_results`."""
    faults = dict[str, str]()
    for backup in backups:
        label = backup["label"]
        # An incremental backup inherits the fault of the "prior" backup on which it is based.
        if fault := backup.get("annotation", {}).get("fault") or faults.get(backup["prior"]):
            faults[label] = fault
        elif backup.get("error"):
            faults[label] = f"has damaged pages (pgbackrest info --set={label} names the files)"
        elif not test_results.get(_full_label(label), True):
            faults[label] = FAILED_TEST
    return faults


def newest_fault(backups: Sequence[Info], test_results: Mapping[str, bool]) -> str:
    """Return why the newest of a repository's backups cannot be relied on, or ""."""
    label = backups[-1]["label"] if backups else ""
    # A later label is that of a backup which was dated in the future, and that an operator has removed.
    results = [has_passed for tested_label, has_passed in test_results.items() if tested_label <= label]
    return repository_fault(label, faults_of(backups, test_results).get(label, ""), results)


def read_test_results(config_path: Path, stanza: str, repo_number: int) -> dict[str, bool]:
    """Map the label of each tested full backup to whether its last restore test passed, oldest backup first.

    Raises HostError.
    """
    results = list_test_results(config_path, stanza, repo_number)
    return dict(sorted({label: has_passed for _, label, has_passed in results}.items()))


def list_test_results(config_path: Path, stanza: str, repo_number: int) -> list[tuple[float, str, bool]]:
    """Return the end, the backup's label and the success of every host's tests, oldest first. Raises HostError."""
    folders = (
        [f"{TEST_RESULTS_FOLDER}/{stanza}"] if has_repo_put() else current_archive(config_path, stanza, repo_number)
    )
    modified_times = list_folders(config_path, stanza, repo_number, folders)
    entries = ((ended_at, *name.partition(".")) for name, ended_at in modified_times.items())
    return sorted((at, label, word == "passed") for at, label, _, word in entries if word in ("passed", "failed"))


def record_test_result(stanza: str, repo_number: int, label: str, passed: bool) -> None:
    """Record a restore test's result, which applies to a full backup and all backups based on it.

    Raises HostError.
    """
    name = f"{_full_label(label)}.{'passed' if passed else 'failed'}"
    if has_repo_put():
        path = f"{TEST_RESULTS_FOLDER}/{stanza}/{name}"
        pgbackrest(DATABASE_CONFIG, stanza, f"--repo={repo_number}", "--raw", "repo-put", path)
        return
    with TemporaryDirectory() as folder:
        Path(folder, name).touch()
        push_config = CONFIG_FOLDER / f"push-{repo_number}.conf"
        pgbackrest(push_config, stanza, "--no-archive-async", "archive-push", f"{folder}/{name}")


def _full_label(label: str) -> str:
    """Return the label of the full backup on which a backup is based."""
    return label.partition("_")[0]
