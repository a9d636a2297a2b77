"""Faults specific to backups: an unavailable repository, a wrong password, a damaged file, a full disk."""

from holdfast.common.quoting import shell_argv
from holdfast.config.options.storage import repositories
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.faults import Argv, Evidence, Fault, Injection
from holdfast.core.contract.sql import WalTerms
from holdfast.core.contract.thresholds import BACKUPS_REFUSED_PERCENT
from holdfast.engines.backup.pgbackrest.build import PROGRAM, REPOSITORY, REPOSITORY_CONFIG
from holdfast.engines.fault_injections import expect_output, fill_disk, on_each_member, swap_file

_EXPECTED_OUTCOME = "clients keep writing, and no acknowledged write is lost; the missed WAL is archived later"
# Replaces the directory with a file, so that every write fails at once.
_HIDE_DIRECTORY = """
set -eu
[ -e "$1.before-drill" ] || mv "$1" "$1.before-drill"
touch "$1"
"""
_RESTORE_DIRECTORY = """
[ -e "$1.before-drill" ] || exit 0
rm -f "$1" && mv "$1.before-drill" "$1"
"""
# Changes 64 bytes in the middle of the largest file of the full backups.
_DAMAGE_BACKUP = """
set -eu
file=$(find "$1"/backup/*/*F/ -type f ! -name 'backup.manifest*' -printf '%s %p\\n' | sort -n | tail -n 1)
file=${file#* }
[ -n "$file" ] || { echo "there is no backup yet" >&2; exit 1; }
[ -e "$1/damaged-by-drill" ] || { cp -p "$file" "$1/damaged-by-drill"; echo "$file" > "$1/damaged-by-drill.name"; }
middle=$(($(stat -c %s "$file") / 2))
dd if="$file" bs=1 skip="$middle" count=64 status=none | tr '\\000-\\377' '\\001-\\377\\000' |
    dd of="$file" bs=1 seek="$middle" conv=notrunc status=none
"""
_UNDO_DAMAGE = """
[ -e "$1/damaged-by-drill" ] || exit 0
name=$(cat "$1/damaged-by-drill.name")
[ ! -e "$name" ] || cp -p "$1/damaged-by-drill" "$name"
rm "$1/damaged-by-drill" "$1/damaged-by-drill.name"
"""


def faults(contexts: tuple[Context, ...]) -> tuple[Fault, ...]:
    """Return the faults of backups that are kept on hosts of the cluster."""
    context_by_host = {context.host.name: context for context in contexts}
    repository_contexts = {
        repository.host: context_by_host[repository.host]
        for repository in repositories(contexts[0].spec, contexts[0].layer)
        if repository.host and context_by_host[repository.host].bindings_of(WalTerms)
    }
    if not repository_contexts:
        return ()

    return (
        Fault(
            name="pgbackrest-away",
            title="make the backup storage on {hosts} unavailable",
            target="everyone",
            promise=_EXPECTED_OUTCOME,
            diagnosis="the directory of the backups on {hosts} cannot be opened",
            injections=on_each_member(repository_contexts, _hide_repository),
            codes=("G1",),
            hold_s=60.0,
        ),
        Fault(
            name="pgbackrest-password",
            title="give the backups on {hosts} a wrong password",
            target="everyone",
            promise=_EXPECTED_OUTCOME,
            diagnosis="the backup password configured on {hosts} is not the one that the backups were made with",
            injections=on_each_member(repository_contexts, _set_wrong_password),
            codes=("G4",),
        ),
        Fault(
            name="pgbackrest-damage",
            title="damage a file of the newest full backup on {hosts}",
            target="everyone",
            promise="the weekly verification of the backups finds the damage",
            diagnosis="a backup file on {hosts} is corrupt: its disk may be failing",
            injections=on_each_member(repository_contexts, _damage_backup),
            codes=("G2",),
        ),
        Fault(
            name="pgbackrest-no-room",
            title="start a backup while the disks of its repositories are nearly full",
            target="everyone",
            promise="the backup is aborted, and the database keeps running",
            diagnosis="the disks of the repositories have no space for a backup",
            injections=on_each_member(repository_contexts, _fill_repository_disk),
            needs=("full_disk",),
            is_drill=True,
        ),
    )


def _fill_repository_disk(context: Context) -> Injection:
    backup_argv = (PROGRAM, "run")
    percent = BACKUPS_REFUSED_PERCENT + 1
    # This text is part of the error with which a backup is refused.
    refusal_marker = "kept for databases"
    # The cluster stays unhealthy until a backup succeeds, so another one is made once the space is free again.
    after_healing = backup_argv
    return fill_disk(context.host.name, percent, backup_argv, refusal_marker, "the backup was refused", after_healing)


def _hide_repository(context: Context) -> Injection:
    # `stat` prints "regular" once a file has replaced the directory.
    read = expect_output("regular", f"{REPOSITORY} cannot be opened")
    inject, heal = shell_argv(_HIDE_DIRECTORY, REPOSITORY), shell_argv(_RESTORE_DIRECTORY, REPOSITORY)
    return Injection(context.host.name, (inject,), (heal,), (Evidence(("stat", "--format=%F", REPOSITORY), read),))


def _set_wrong_password(context: Context) -> Injection:
    change_argv = ("sed", "-i", "s/^\\(repo[0-9]*-cipher-pass=\\).*/\\1wrong/", REPOSITORY_CONFIG)
    read = expect_output("unable to load", "the backups cannot be decrypted with this password")
    evidence = Evidence(_pgbackrest_argv(context, "info"), read, timeout_s=15.0)
    return swap_file(context.host.name, REPOSITORY_CONFIG, (change_argv,), (), evidence)


def _damage_backup(context: Context) -> Injection:
    read = expect_output("invalid", "verification finds the damage")
    evidence = Evidence(_pgbackrest_argv(context, "--output=text", "verify"), read, timeout_s=60.0)
    inject, heal = shell_argv(_DAMAGE_BACKUP, REPOSITORY), shell_argv(_UNDO_DAMAGE, REPOSITORY)
    return Injection(context.host.name, (inject,), (heal,), (evidence,))


def _pgbackrest_argv(context: Context, *arguments: str) -> Argv:
    """Return a pgbackrest command for this host's repository, run as the repository's owner."""
    database = context.bindings_of(WalTerms)[0]
    numbers = {repository.host: repository.number for repository in repositories(context.spec, context.layer)}
    selection = (f"--stanza={database.server.component}", f"--repo={numbers[context.host.name]}")
    as_owner = ("runuser", "-u", database.offer.terms.system_user, "--")
    return (*as_owner, "pgbackrest", f"--config={REPOSITORY_CONFIG}", *selection, *arguments)
