"""Find settings and accounts that differ from the design: galera-tool drift FACTS check|reset

The command checks or resets the settings. Unknown accounts are only reported, never removed: an application may
depend on one, or it may be evidence of a break-in.
"""

import json
import re
import sys
from collections.abc import Iterator, Mapping
from contextlib import closing, suppress
from dataclasses import replace
from typing import Any

from holdfast.host import commands, records
from holdfast.host.errors import HostError, TimedOutError

from .accounts import REPLICATION_ACCOUNT, REPLICATION_PRIVILEGES, grant_patterns, hash_password
from .decision import RUNS
from .facts import USER, GaleraFacts, read_facts, read_options
from .peers import fetch_state
from .session import DisconnectedError, Session, quoted
from .state import Drift

MAX_REPORTED_ACCOUNTS = 10
MAX_FAILURES = 5
# The variables that durability, consistency, backups or encryption depend on. Our option files set those in
# `_CONFIGURED`. Those in `_DEFAULTS` must have MariaDB's default, unless an option file sets them.
_CONFIGURED = (
    *("innodb_flush_log_at_trx_commit", "sync_binlog", "require_secure_transport", "binlog_format"),
    *("gtid_domain_id", "wsrep_gtid_domain_id", "wsrep_gtid_mode", "binlog_expire_logs_seconds"),
    *("wsrep_on", "wsrep_mode", "wsrep_ignore_apply_errors", "wsrep_sst_method", "wsrep_sync_wait"),
    *("default_storage_engine", "innodb_force_primary_key"),
)
_DEFAULTS = {
    **dict.fromkeys(("innodb_doublewrite", "innodb_snapshot_isolation", "sync_frm", "autocommit"), "ON"),
    **dict.fromkeys(("read_only", "wsrep_desync", "wsrep_dirty_reads", "log_bin_compress"), "OFF"),
    "binlog_checksum": "CRC32",
    "binlog_row_image": "FULL",
}
# With other values of these options, a minority of the members could take writes.
_QUORUM_OPTIONS = {"pc.ignore_sb": "false", "pc.ignore_quorum": "false", "pc.weight": "1"}
_ADMINISTRATORS = ("root@localhost", f"{USER}@localhost")
# A locked system account, which owns the view mysql.user.
_VIEW_OWNER = "mariadb.sys@localhost"
_APPLICATION = re.compile(r"app(_\w+)?")
_ACCOUNTS_QUERY = "SELECT CONCAT(User, '@', Host), Priv FROM mysql.global_priv"
# Each row is an account and one of its grants.
_GRANTS_QUERY = """SELECT REPLACE(GRANTEE, '''', ''), PRIVILEGE_TYPE FROM information_schema.USER_PRIVILEGES
    UNION SELECT CONCAT(User, '@', Host), CONCAT('access to ', Db) FROM mysql.db
    UNION SELECT CONCAT(User, '@', Host), 'GRANT OPTION' FROM mysql.db WHERE Grant_priv = 'Y'
    UNION SELECT REPLACE(GRANTEE, '''', ''), 'GRANT OPTION' FROM information_schema.USER_PRIVILEGES
        WHERE IS_GRANTABLE = 'YES'
    UNION SELECT CONCAT(User, '@', Host), CONCAT('table ', Db, '.', Table_name) FROM mysql.tables_priv
    UNION SELECT CONCAT(User, '@', Host), CONCAT('routines of ', Db) FROM mysql.procs_priv
    UNION SELECT CONCAT(User, '@', Host), 'PROXY' FROM mysql.proxies_priv
    UNION SELECT CONCAT(User, '@', Host), CONCAT('role ', Role) FROM mysql.roles_mapping"""


def compare_settings(facts: GaleraFacts, session: Session) -> dict[str, tuple[str, str]]:
    """Return the variables that have drifted, each with its actual and its expected value.

    Raises HostError, OSError.
    """
    options = _DEFAULTS | read_options(facts.parameters_file)
    expected = {name: options[name].strip("'") for name in (*_CONFIGURED, *_DEFAULTS)} | _QUORUM_OPTIONS
    if options["read_only"] == "ON":
        # Such a server only starts read-only. `second_copy.py` and `site.py` switch that on and off.
        del expected["read_only"]
    if "expire_logs_days" in options:
        # expire_logs_days and binlog_expire_logs_seconds control the same setting, and the user's value wins.
        del expected["binlog_expire_logs_seconds"]
    names = ", ".join(map(quoted, (*expected, "wsrep_provider_options")))
    actual = {row[0]: row[1] for row in session.rows(f"SHOW GLOBAL VARIABLES WHERE Variable_name IN ({names})")}
    # The `_QUORUM_OPTIONS` are not variables of their own, but parts of wsrep_provider_options.
    actual |= re.findall(r"(pc\.\w+) = (\w+)", actual["wsrep_provider_options"])
    return {
        name: (actual[name], value) for name, value in expected.items() if name in actual and actual[name] != value
    }


def allowed_access(account: str, passwords: Mapping[str, list[str]]) -> tuple[set[str] | None, set[str]] | None:
    """Return the logins and the grants that the account ``user@host`` may have, or None if it should not exist.

    A login is a password hash or the name of an authentication plugin. If the logins are None, any login is allowed.
    """
    user, _, host = account.rpartition("@")
    owner, _, purpose = user.partition("-")
    if account in _ADMINISTRATORS:
        return {"unix_socket"}, set()
    if account == _VIEW_OWNER:
        return set(), {"table mysql.global_priv"}
    if host == "%" and user in passwords:
        grants = {f"access to {pattern}" for pattern in grant_patterns(user)} | {f"routines of {user}"}
        if user == REPLICATION_ACCOUNT:
            grants.update(REPLICATION_PRIVILEGES.split(", "))
        return set(map(hash_password, passwords[user])), grants
    # The last two cases are the accounts of imports and of `convert.py`, each confined to one database.
    if host == "%" and (owner in passwords or _APPLICATION.fullmatch(owner)) and purpose in ("import", "trial"):
        return None, {f"access to {grant_patterns(user).database}"}
    if host == "localhost" and user.startswith("holdfast_"):
        return {"unix_socket"}, {f"access to {pattern}" for name in passwords for pattern in grant_patterns(name)}
    return None


def is_former_application(account: str, grants: set[str]) -> bool:
    """Return whether an account has the name and exactly the grants of an application's account.

    Such an account stays behind when its application is removed, and does not count as drift.
    """
    user, _, host = account.rpartition("@")
    application_grants = {"USAGE", *(f"access to {pattern}" for pattern in grant_patterns(user))}
    return host == "%" and bool(_APPLICATION.fullmatch(user)) and grants == application_grants


def list_logins(privileges: Mapping[str, Any]) -> set[str]:
    """Return the password hashes and plugins with which a row of mysql.global_priv allows a login."""
    logins = set()
    for method in filter(None, (privileges, *privileges.get("auth_or", ()))):
        plugin, secret = method.get("plugin") or "mysql_native_password", method.get("authentication_string", "")
        logins.add(secret if plugin == "mysql_native_password" else plugin)
    return set() if privileges.get("account_locked") else logins - {"invalid"}


def compare_accounts(session: Session, passwords: Mapping[str, list[str]]) -> Iterator[str]:
    """Describe each user, role, login and grant that is not in the design. Raises HostError, ValueError."""
    logins = {account: list_logins(json.loads(privileges)) for account, privileges in session.rows(_ACCOUNTS_QUERY)}
    grants = {account: set[str]() for account in logins}
    for account, grant in session.rows(_GRANTS_QUERY):
        grants.setdefault(account, set()).add(grant)
    for account in sorted(grants):
        # A role has no host after its "@". The role PUBLIC cannot be dropped, so it may exist, but without grants.
        allowed = (None, set[str]()) if account == "PUBLIC@" else allowed_access(account, passwords)
        if allowed is None:
            if not is_former_application(account, grants[account]):
                yield f"unknown role {account[:-1]}" if account.endswith("@") else f"unknown user {account}"
            continue
        allowed_logins, allowed_grants = allowed
        if allowed_logins is not None and logins.get(account, set()) - allowed_logins:
            yield f"{account} has an unexpected password or login method"
        if account not in _ADMINISTRATORS and (extra := sorted(grants[account] - allowed_grants - {"USAGE"})):
            yield f"{account} was granted {', '.join(extra[:3])}{' and more' if len(extra) > 3 else ''}"


def find_drift(facts: GaleraFacts) -> Drift:
    """Compare this member's server with the design. Raises HostError, OSError, ValueError, LookupError."""
    with closing(Session()) as session:
        session.query("SET wsrep_sync_wait = 0")
        changes = compare_settings(facts, session).items()
        settings = [f"{name} is {actual or 'empty'} instead of {expected}" for name, (actual, expected) in changes]
        accounts = list(compare_accounts(session, records.read(dict[str, list[str]], facts.accounts_file)))
    return Drift(tuple(settings), tuple(accounts[:MAX_REPORTED_ACCOUNTS]))


class DriftCheck:
    """Checks for drift, and keeps the last result because the check sometimes fails on a busy server."""

    def __init__(self, facts: GaleraFacts) -> None:
        self._facts, self._last_drift, self._failure_count = facts, Drift(), 0

    def run(self) -> Drift:
        """Return the newest result, with an ``error`` after `MAX_FAILURES` failures in a row."""
        try:
            self._last_drift, self._failure_count = find_drift(self._facts), 0
        except (HostError, OSError, ValueError, LookupError) as error:
            self._failure_count += 1
            if self._failure_count >= MAX_FAILURES:
                return replace(self._last_drift, error=str(error))
        return self._last_drift


def main(facts: GaleraFacts, session: Session, action: str) -> None:
    """Reset the settings that have drifted. Raises HostError, OSError.

    The action "check" changes nothing, and exits with 1 if any setting has drifted.
    """
    if fetch_state(facts, facts.host).phase != RUNS:
        # There is nothing to reset, because the server reads its option files when it starts.
        return
    for name, (actual, expected) in compare_settings(facts, session).items():
        if action == "check":
            sys.exit(1)
        value = expected if expected.isdecimal() else quoted(expected)
        assignment = (
            f"wsrep_provider_options = '{name}={expected}'" if name in _QUORUM_OPTIONS else f"{name} = {value}"
        )
        session.query(f"SET GLOBAL {assignment}", timeout_s=30.0)
        print(f"{name} was reset from {actual} to {expected}")


if __name__ == "__main__":
    try:
        with closing(Session()) as local_session, suppress(DisconnectedError):
            main(read_facts(sys.argv[1]), local_session, sys.argv[2])
    except (HostError, OSError) as error:
        print(error, file=sys.stderr)
        sys.exit(commands.TIMED_OUT if isinstance(error, TimedOutError) else 1)
