"""The names of the database's ports, units, paths and secrets on its hosts."""

from holdfast.model.programs import LIBRARY

PORT, GROUP_PORT, IST_PORT, SST_PORT, STATUS_PORT = 3306, 4567, 4568, 4444, 9200
UNIT, STATUS_UNIT = "mariadb.service", "galera-status.service"
ARBITRATOR_UNIT, ARBITRATOR_FOLDER = "galera-arbitrator.service", "galera-arbitrator"
VOTE_FILE = f"/run/{ARBITRATOR_FOLDER}/vote.json"
# The system user that runs the server, the status service and the arbitrator.
USER = "mysql"
# An account and database that always exist, for clients that are not applications in the cluster file.
ACCOUNT = "holdfast_drill"
# The account with which the other site replicates. Its database holds the heartbeat (see `service/standby.py`).
REPLICATION_ACCOUNT, SITE_UNIT = "holdfast_site", "galera-site.service"
# The prefix of the names of this engine's secrets.
SECRETS = "galera"
CONFIGURATION = "/etc/mysql"
SETTINGS_FILE = f"{CONFIGURATION}/mariadb.conf.d/90-holdfast.cnf"
# The parameters that can also be changed on a running server.
PARAMETERS_FILE = f"{CONFIGURATION}/mariadb.conf.d/91-holdfast.cnf"
INIT_FILE = f"{CONFIGURATION}/holdfast-init.sql"
TLS = f"{CONFIGURATION}/tls"
ACCOUNTS_FILE = f"{CONFIGURATION}/accounts.json"
FACTS_FILE = "/etc/holdfast/galera.json"
# Holds the member's state while its server is starting and does not answer yet.
STARTING_FILE = "/run/mysqld/starting.json"
# Written when a switchover begins to close this member's client sessions.
LEAVING_FILE = "/run/mysqld/leaving.json"
# The folder for log lines about damaged pages. `service/corruption.py` checks whether the damage is real.
HINTS = "/run/mysqld/hints"
# The status service's folder below /var/lib.
STATUS_STATE_FOLDER = "galera"
# The units that make backups and archive the binlog. They run as root, because only root can open the repositories.
ARCHIVE_TIMER, ARCHIVE_UNIT, BACKUP_UNIT = "galera-archive.timer", "galera-archive.service", "galera-backup.service"
RESTORE_TEST_TIMER, RESTORE_TEST_UNIT = "galera-proof.timer", "galera-proof.service"
# The units that seed an empty database from its backups, and the file whose creation starts them.
SEED_PATH_UNIT, SEED_UNIT, SEED_WANTED = "galera-seed.path", "galera-seed.service", "/run/mysqld/seed"
ARCHIVE_STATE_FOLDER = "/var/lib/galera-archive"
ARCHIVE_STATE_FILE, SEED_MESSAGE_FILE = f"{ARCHIVE_STATE_FOLDER}/archive.json", f"{ARCHIVE_STATE_FOLDER}/seeded"
DATA = "/var/lib/mysql"
PAM_TOOL_FOLDER = "/usr/lib/mysql/plugin/auth_pam_tool_dir"
# The socket of the server that runs a restored copy for inspection.
COPY_SOCKET = f"{DATA}/.copies/open/socket"
# The cluster's GTID domain. A member's unreplicated changes use another domain.
DOMAIN = 1
TOOL = f"{LIBRARY}/galera-tool"
# The script that apt runs before an update. It removes `debian-*.flag` files that an attacker may have put
# into the data directory to block the update.
FLAGS_SCRIPT = f"{LIBRARY}/galera-flags"


def password_secret_name(account: str) -> str:
    """Return the name of the secret that holds an account's password."""
    return f"{SECRETS}/{account}"


def tool_argv(name: str, *arguments: str) -> tuple[str, ...]:
    """Return the command line that runs one of the programs in `service/`."""
    return (TOOL, name, FACTS_FILE, *arguments)


def replaced_database_name(database: str) -> str:
    """Return the name of the database that receives the old tables when a dump replaces them."""
    return f"{database}-replaced"


def import_database_name(database: str) -> str:
    """Return the name of the database that dumps are loaded into.

    It cannot collide with an application's database, whose name never contains a ``-``.
    """
    return f"{database}-import"
