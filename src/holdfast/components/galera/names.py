"""What the database is called on its hosts: ports, units, paths, its secrets."""

from holdfast.model.programs import LIBRARY

PORT, GROUP_PORT, IST_PORT, SST_PORT, STATUS_PORT = 3306, 4567, 4568, 4444, 9200
UNIT, STATUS_UNIT = "mariadb.service", "galera-status.service"
ARBITRATOR_UNIT, ARBITRATOR_FOLDER = "galera-arbitrator.service", "galera-arbitrator"
VOTE = f"/run/{ARBITRATOR_FOLDER}/vote.json"
# The system user of all three.
USER = "mysql"
# A database and its owner that are always there, for clients that are no application of the file.
ACCOUNT = "holdfast_drill"
# The account of the other site; its database has the heartbeat.
REPLICATOR, SITE_UNIT = "holdfast_site", "galera-site.service"
SECRETS = "galera"
CONFIGURATION = "/etc/mysql"
SETTINGS = f"{CONFIGURATION}/mariadb.conf.d/90-holdfast.cnf"
# What a running server takes, too.
PARAMETERS = f"{CONFIGURATION}/mariadb.conf.d/91-holdfast.cnf"
INIT_FILE = f"{CONFIGURATION}/holdfast-init.sql"
TLS = f"{CONFIGURATION}/tls"
ACCOUNTS = f"{CONFIGURATION}/accounts.json"
FACTS = "/etc/holdfast/galera.json"
STARTING = "/run/mysqld/starting.json"
LEAVING = "/run/mysqld/leaving.json"
# Log lines about damage, for `service/corruption.py`.
HINTS = "/run/mysqld/hints"
SEEN_FOLDER = "galera"
# What makes backups, and archives the binlog between them. Their record belongs to root, as the store does.
ARCHIVE_TIMER, ARCHIVE_UNIT, BACKUP_UNIT = "galera-archive.timer", "galera-archive.service", "galera-backup.service"
PROOF_TIMER, PROOF_UNIT = "galera-proof.timer", "galera-proof.service"
# What gives a database without data those of its backups; `service/facts.py` says what the files mean.
SEED_PATH, SEED_UNIT, SEED_WANTED = "galera-seed.path", "galera-seed.service", "/run/mysqld/seed"
NOTE_FOLDER = "/var/lib/galera-archive"
NOTE, SEEDED = f"{NOTE_FOLDER}/archive.json", f"{NOTE_FOLDER}/seeded"
DATA = "/var/lib/mysql"
PAM_TOOL_FOLDER = "/usr/lib/mysql/plugin/auth_pam_tool_dir"
COPY_SOCKET = f"{DATA}/.copies/open/socket"
# The cluster's GTID domain; a member's own changes have another one.
DOMAIN = 1
TOOL = f"{LIBRARY}/galera-tool"
# What removes forged version flags from the data before an update.
FLAGS = f"{LIBRARY}/galera-flags"


def secret(account: str) -> str:
    """Return the name of a user's password."""
    return f"{SECRETS}/{account}"


def tool(name: str, *arguments: str) -> tuple[str, ...]:
    """Return how one of the programs is called."""
    return (TOOL, name, FACTS, *arguments)


def replaced(database: str) -> str:
    """Return the database that takes the tables which a dump replaces."""
    return f"{database}-replaced"


def beside(database: str) -> str:
    """Return the database into which dumps are loaded. No application is called so: their names have no ``-``."""
    return f"{database}-import"
