"""The changes that a live import makes to the old server: its binlog, an account, and the fence.

A live import moves a website's database into the cluster while the website keeps running on its old server. At the
cutover, the *fence* stops writes to the old database.

The fence is a flag in a separate database that the import creates. A trigger on each table reads the flag with a
shared lock, and refuses the write if the flag is set (the fence is *closed*). The UPDATE that sets the flag therefore
waits for all open writes, and stops all later ones from any account or event. Other databases are not affected.
Closing the fence also locks the accounts that are used only for the imported database.
"""

import re
import shlex
from collections.abc import Iterable, Mapping
from hashlib import sha256

from holdfast.core.contract.hooks.live_import import Command, Fence, FollowJob, Shell, SourceChange
from holdfast.host.errors import HostError

from .session import identifier, quoted

BINLOG_NAME, BINLOG_RETENTION_S, RESTART_TIMEOUT_S = "holdfast-binlog", 86400, 600.0
# The old server's own client. It logs in as root through the socket, or with the credentials in /root/.my.cnf.
_CLIENT = (
    '"$(command -v mariadb || echo mysql)" --batch --skip-column-names --binary-mode --default-character-set=utf8mb4'
)
# Our changes are not written to the binlog, so they do not reach the old server's replicas. The lock timeouts are
# short, because a statement that waits for a table blocks the website's queries.
_PREAMBLE = "SET sql_log_bin = 0, sql_mode = '', autocommit = 1, lock_wait_timeout = 1, innodb_lock_wait_timeout = 3;"
_PRIVILEGES = "SELECT, SHOW VIEW, TRIGGER, EVENT, LOCK TABLES, PROCESS, REPLICATION SLAVE, REPLICATION CLIENT"
# The backslash escapes in the client's output.
_ESCAPES = {"n": "\n", "t": "\t", "0": "\0"}
# The accounts whose user name has privileges only in the given database, except those that are locked or use roles.
_DEDICATED_ACCOUNTS = """SELECT User, Host FROM mysql.db WHERE User <> '' AND User NOT IN (
    SELECT User FROM mysql.db WHERE REPLACE(Db, '\\\\', '') <> {database}
    UNION SELECT User FROM mysql.tables_priv WHERE Db <> {database}
    UNION SELECT User FROM mysql.user WHERE 'Y' IN (Select_priv, Insert_priv, Update_priv, Delete_priv, Super_priv)
    UNION {locked_or_with_roles})"""
_LOCKED_OR_WITH_ROLES = {
    "MariaDB": """SELECT User FROM mysql.global_priv WHERE Priv REGEXP '"(account_locked|is_role)": ?true'
        UNION SELECT User FROM mysql.roles_mapping""",
    "MySQL": "SELECT User FROM mysql.user WHERE account_locked = 'Y' UNION SELECT TO_USER FROM mysql.role_edges",
}
# If the server does not start with the new file, the file is removed and the server is started again.
_APPLY_SETTINGS = """set -e; cat >{file}; chmod 644 {file}; sync {file} {folder}
{restart} || {{ rm {file}; {restart}; exit 1; }}"""
# The option file is first renamed to FILE.undo, so that an interrupted undo can be resumed. The server is restarted
# and its binlog deleted only if no other import has an option file there, since that import still needs the binlog.
_UNDO_SETTINGS = """set -e; if [ -e {file} ]; then mv {file} {file}.undo; sync {folder}; fi
[ -e {file}.undo ] || exit 0
if ! ls {folder}/zz-holdfast_*.cnf >/dev/null 2>&1; then systemctl restart {unit}; rm -f {binlog}.*; fi
rm {file}.undo"""


def import_name(job: FollowJob) -> str:
    """Return the name of our account and our database on the old server. Our triggers' names begin with it."""
    return f"holdfast_{job.token}"


def fence_state_query(job: FollowJob) -> str:
    """Return the query that answers 1 while the fence is closed."""
    return f"SELECT is_closed FROM {import_name(job)}.fence"  # noqa: S608


def sql_command(*statements: str, timeout_s: float = 60.0) -> Command:
    """Return the command that runs statements as the old server's administrator."""
    script = "".join(f"{statement}$$\n" for statement in statements)
    return Command(("sh", "-c", _CLIENT), f"{_PREAMBLE}\nDELIMITER $$\n{script}", timeout_s=timeout_s)


def _generated_command(query: str, *, may_fail: bool) -> Command:
    """Return a command that runs ``query``, and then executes its result as SQL. ``may_fail`` ignores errors."""
    ending = " --force || true" if may_fail else ""
    script = f'statements=$({_CLIENT}) && echo "{_PREAMBLE} $statements" | {_CLIENT}{ending}'
    return Command(("sh", "-c", script), query)


def query_rows(shell: Shell, query: str, timeout_s: float = 60.0) -> list[list[str]]:
    """Run a query as the old server's administrator, and return its rows. Raises HostError."""
    lines = shell.run(sql_command(query, timeout_s=timeout_s)).split("\n")[:-1]
    return [[_unescape(value) for value in line.split("\t")] for line in lines]


def _unescape(value: str) -> str:
    return re.sub(r"\\(.)", lambda escape: _ESCAPES.get(escape[1], escape[1]), value)


def settings_change(
    job: FollowJob, settings: Mapping[str, str], folder: str, unit: str, datadir: str, *, needs_restart: bool
) -> SourceChange:
    """Return the change that adds an option file to ``folder``, and restarts the server if necessary."""
    file = f"{folder}/zz-{import_name(job)}.cnf"
    paths = {"file": file, "folder": folder, "unit": unit, "binlog": f"{datadir.rstrip('/')}/{BINLOG_NAME}"}
    values = {name: shlex.quote(path) for name, path in paths.items()}
    restart = f"systemctl restart {values['unit']}" if needs_restart else "true"
    lines = [f"{name} = {value}" for name, value in settings.items()]
    apply_script, undo_script = _APPLY_SETTINGS.format(restart=restart, **values), _UNDO_SETTINGS.format(**values)
    when = "now, and again when the import ends" if needs_restart else "when the import ends"
    return SourceChange(
        f"write {file}, with {', '.join(lines)}",
        (Command(("sh", "-c", apply_script), "\n".join(("[mysqld]", *lines, "")), timeout_s=RESTART_TIMEOUT_S),),
        (Command(("sh", "-c", undo_script), timeout_s=RESTART_TIMEOUT_S),),
        f"{unit} restarts {when}: during a restart, no site on this server can reach its database",
    )


def account_change(job: FollowJob, product: str) -> SourceChange:
    """Return the change that creates the account with which the cluster reads the old database."""
    account = f"{import_name(job)}@'127.0.0.1'"
    # A MariaDB replica does not support MySQL's default authentication method.
    method = "WITH mysql_native_password" if product == "MySQL" else ""
    login = f"{account} IDENTIFIED {method} BY {quoted(source_password(job))}"
    create = (f"CREATE USER IF NOT EXISTS {login}", f"ALTER USER {login}", f"GRANT {_PRIVILEGES} ON *.* TO {account}")
    return SourceChange(
        f"create the database account {account}, which can read all databases and the binlog",
        (sql_command(*create),),
        (sql_command(f"DROP USER IF EXISTS {account}"),),
    )


def source_password(job: FollowJob) -> str:
    """Return the password of our account. The suffix satisfies a password policy that demands mixed characters."""
    return f"{job.password[:28]}-Aa1"


def fence_change(job: FollowJob) -> SourceChange:
    """Return the change that creates the fence's flag. Its undo leaves a closed fence in place."""
    name = import_name(job)
    check = f"""CREATE PROCEDURE {name}.check_fence() BEGIN
        IF ({fence_state_query(job)} LOCK IN SHARE MODE) THEN
            SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'This database has moved to a Holdfast cluster';
        END IF; END"""
    create_flag = (
        f"CREATE DATABASE IF NOT EXISTS {name}",
        f"CREATE TABLE IF NOT EXISTS {name}.fence (id INT PRIMARY KEY, is_closed BOOL NOT NULL) ENGINE=InnoDB",
        f"INSERT IGNORE INTO {name}.fence VALUES (1, FALSE)",  # noqa: S608
    )
    drop_database = f"SELECT 'DROP DATABASE {name};' FROM {name}.fence WHERE NOT is_closed"  # noqa: S608
    return SourceChange(
        f"create the database {name}. A cutover adds triggers that refuse writes to {job.source_database}, and locks "
        "the accounts that serve only that database; the triggers and locks remain after a successful cutover",
        (sql_command(*create_flag, check.replace("PROCEDURE", "PROCEDURE IF NOT EXISTS")),),
        # The undo commands query the flag, so they first create it in case it is missing.
        (
            sql_command(*create_flag),
            drop_triggers(job, may_fail=False),
            _generated_command(drop_database, may_fail=False),
        ),
    )


def drop_triggers(job: FollowJob, *, may_fail: bool) -> Command:
    """Return the command that drops the fence's triggers, unless the fence is closed."""
    query = f"""SELECT CONCAT('DROP TRIGGER `{job.source_database}`.', TRIGGER_NAME, ';')
        FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = {quoted(job.source_database)}
        AND TRIGGER_NAME REGEXP '^{import_name(job)}_[a-z0-9_]+$' AND NOT ({fence_state_query(job)})"""  # noqa: S608
    return _generated_command(query, may_fail=may_fail)


def install_fence(job: FollowJob, old: Shell, tables: Iterable[str]) -> Fence:
    """Add the fence's triggers to the tables, and return the commands that close and reopen it. Raises HostError."""
    name, database = import_name(job), job.source_database
    triggers = [
        f"CREATE TRIGGER IF NOT EXISTS {name}_{action.lower()}_{sha256(table.encode()).hexdigest()[:16]} "
        f"BEFORE {action} ON {identifier(table)} FOR EACH ROW CALL {name}.check_fence()"
        for table in tables
        for action in ("INSERT", "UPDATE", "DELETE")
    ]
    try:
        old.run(sql_command(f"USE {identifier(database)}", *triggers, timeout_s=RESTART_TIMEOUT_S))
    except HostError as error:
        raise HostError(f"cannot add the fence's triggers, perhaps because of a long transaction: {error}") from error
    locked_or_with_roles = _LOCKED_OR_WITH_ROLES[job.facts["product"]]
    rows = query_rows(
        old, _DEDICATED_ACCOUNTS.format(database=quoted(database), locked_or_with_roles=locked_or_with_roles)
    )
    accounts = sorted({f"{quoted(user)}@{quoted(host)}" for user, host in rows})
    # NULL keeps the SQL list valid when there are no users.
    users = ", ".join(("NULL", *(quoted(user) for user, _ in rows)))
    kill_sessions = f"""SELECT CONCAT('KILL ', ID, ';') FROM information_schema.PROCESSLIST
        WHERE (DB = {quoted(database)} OR USER IN ({users})) AND USER NOT IN ('{name}', 'system user')"""  # noqa: S608
    set_flag = f"UPDATE {name}.fence SET is_closed = {{}}"  # noqa: S608
    # The flag must survive a crash, but the server may be configured to flush its commits only once a second.
    flush = "FLUSH LOCAL ENGINE LOGS"
    return Fence(
        close=(
            sql_command(*(f"ALTER USER {account} ACCOUNT LOCK" for account in accounts)),
            # A session may end by itself before it is killed.
            _generated_command(kill_sessions, may_fail=True),
            sql_command(set_flag.format("TRUE"), flush),
        ),
        reopen=(
            sql_command(set_flag.format("FALSE"), flush),
            sql_command(*(f"ALTER USER IF EXISTS {account} ACCOUNT UNLOCK" for account in accounts)),
            # The triggers no longer refuse anything. If dropping fails now, it is repeated when the import ends.
            drop_triggers(job, may_fail=True),
        ),
    )
