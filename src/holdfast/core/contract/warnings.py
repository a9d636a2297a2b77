"""Warning codes. Programs and alert rules depend on the code only, so the text is free to change."""

from collections.abc import Iterable, Mapping
from enum import Enum, unique

from holdfast.common.grouping import group_by_key

PASSWORD_LOGIN = "SSH accepts passwords, which attackers can guess"  # noqa: S105
# The remedy for password logins. sshd uses the first value that it reads, so the file has a name that sorts first.
KEYS_ONLY_REMEDY = (
    "write `PasswordAuthentication no` into /etc/ssh/sshd_config.d/00-keys.conf, then run systemctl reload ssh"
)


@unique
class Code(Enum):
    """Warning codes with their meanings. Users see the names and route alerts by them, so never rename one."""

    DISK_NEARLY_FULL = "a disk is running out of space or inodes"
    LIMIT_NEAR = "ids, connections or another limited resource will soon run out"
    SSH_PASSWORD_LOGIN = "sshd accepts passwords"  # noqa: S105
    FIREWALL_RELOADED = "the firewall was flushed within the last day, and the host reloaded it"
    PORT_UNREACHABLE = "a host cannot reach a port that it needs on another host"
    TUNNEL_PEER_SILENT = "a host has had no WireGuard handshake with another one for three minutes"
    DEVICE_FAILING = "a disk, memory module, sensor, network adapter or clock shows early signs of failure"
    DISK_MISSING = "a disk that was there last week can no longer be read"

    RESTART_NEEDED = "a service runs an older version than the one installed"
    PATCH_IN_PROGRESS = "the host is being patched"
    PATCH_MISSED = "the scheduled patch run did not take place"
    PACKAGE_LISTS_STALE = "apt's package lists are too old to tell which updates are pending"
    SECURITY_UPDATES_PENDING = "security updates are available and not installed"
    VULNERABILITY_EXPLOITED = "an installed package has a vulnerability that is known to be exploited"

    CERTIFICATE_EXPIRING = "the certificate that browsers see expires soon"
    CERTIFICATE_NOT_ISSUED = "the public certificate could not be obtained or renewed"
    ANNOUNCE_DRY_RUN_FAILED = "the hook that directs traffic to a host failed its dry run"

    RELEASE_UNVERIFIED = "the files of a release have not been checked against a manifest"
    INSTANCE_MOVED = "an application with `single: true` kept exiting on this host, and has moved to another"
    SQLITE_ON_SHARED_VOLUME = "an application keeps an SQLite database in a shared folder"
    STRAY_DATA = "an application keeps data that only one host has, in a place that the cluster file does not name"
    WORK_KILLED = "a request, worker or job of an application was killed before it had finished"
    WORKERS_STALLED = "an application's workers run, but make no progress"
    JOB_FAILED = "the last run of a scheduled job failed"
    JOB_INTERRUPTED = "the last run of a scheduled job was interrupted"
    JOB_OVERRAN = "a scheduled job was still running when it was due again"
    JOB_DELAYED = "a scheduled job started late"
    LOCK_BROKER_DOWN = "a lock server for single workers and jobs is not running"

    MAIL_STUCK = "mail has waited for over five minutes, because the mail service does not accept it"
    MAIL_REFUSED = "the mail service has permanently rejected mail"
    MAIL_HELD = "an application has sent more mail than its limit allows, and the rest is held"
    MAIL_QUARANTINED = "mail could not be sent, and is kept until somebody sends or deletes it"

    EXPORT_FAILING = "logs or metrics do not reach an outside service"
    SCRAPE_FAILING = "an application's own metrics cannot be collected"

    ENGINE_PATCH_SKIPPED = "one of Holdfast's run-time patches does not fit the installed version of an engine"

    DATA_CORRUPT = "a member has found a damaged page in its copy of the data"
    WRITES_REFUSED = "a database refuses writes until a second server has its current data"
    SETTINGS_DRIFT = "a database runs with a setting that was changed by hand"
    ACCOUNTS_DRIFT = "a database has a user or a privilege that Holdfast did not create"
    EXTENSION_MISSING = "a database uses an extension whose package a host lacks, so that host cannot read all data"
    TABLE_NOT_REPLICATED = "a table uses a storage engine that is neither replicated nor backed up"
    TABLE_UNLOGGED = "a table is unlogged, so every switchover and every restore empties it"
    TABLE_WITHOUT_KEY = "a table has no primary key, so changing many of its rows blocks all writes"
    POOLED_SESSION_STATE = "an application relies on session state, which pooled connections do not keep"
    CACHE_NEARLY_FULL = "a cache without eviction is nearly full, and will soon refuse writes"
    CACHE_EVICTED_QUEUE = "a cache that holds a job queue has evicted keys"

    BRICK_UNREACHABLE = "a brick of the shared folder is unreachable; one more failure loses the quorum"
    BRICK_NOT_DURABLE = "a brick may lose acknowledged writes in a power cut"
    UPLOADS_REFUSED = "a brick or an edge refuses uploads, to keep disk space free for the databases"
    HEAL_PAUSED = "self-heal of the shared folder is paused while hosts are being added or removed"
    SCRUB_RUNNING = "the bricks are being compared after an unclean stop"
    SCRUB_OVERDUE = "the weekly scrub of the bricks has not run"
    SCRUB_FOUND_DAMAGE = "a scrub repaired differences between the bricks that no server crash explains"

    STANDBY_SITE_NOT_READY = "the standby site is silent, lagging or not replicating"
    MIRROR_FAILING = "files are not being mirrored to the standby site"
    FILES_OF_LOST_SITE = "a site that was declared lost had files that were never mirrored; they were moved aside"

    IMPORT_FOLLOWING = "a live import is copying from the old server, and awaits the cutover"
    IMPORT_FAILING = "a live import cannot copy a database or folder from the old server"

    NO_BACKUP_YET = "the first backup has not finished"
    BACKUP_FAILED = "the last attempt to make a backup failed"
    BACKUP_OVERDUE = "the newest backup is too old"
    BACKUP_TIMER_STALLED = "the program that makes backups has not run for too long"
    BACKUP_SHRUNK = "the newest backup of an application has far fewer files than an earlier one"
    BACKUP_INCOMPLETE = "backups of an application leave out a sparse file whose apparent size exceeds the whole disk"
    ARCHIVING_FAILING = "a repository is not receiving the database's WAL or binlog"
    RESTORE_TEST_FAILED = "a backup failed its restore test"
    STORAGE_UNPROTECTED = "whoever takes over a server may be able to delete the off-site backups"
    DATA_QUARANTINED = "damaged files were moved aside, and the service runs without them"


# Warnings about data at risk. The member still serves, so health gates pass, but the status is not healthy.
DATA_AT_RISK_CODES = frozenset(
    {
        Code.ACCOUNTS_DRIFT,
        Code.ARCHIVING_FAILING,
        Code.BACKUP_FAILED,
        Code.BACKUP_OVERDUE,
        Code.BACKUP_TIMER_STALLED,
        Code.DATA_CORRUPT,
        Code.IMPORT_FAILING,
        Code.RESTORE_TEST_FAILED,
        Code.SETTINGS_DRIFT,
        Code.STORAGE_UNPROTECTED,
        Code.STRAY_DATA,
        Code.TABLE_NOT_REPLICATED,
    }
)

# All warnings with which the status is not healthy.
DEGRADING_CODES = DATA_AT_RISK_CODES | {Code.WORKERS_STALLED, Code.WRITES_REFUSED}

# One warning: its code, and a sentence for a person.
CodedWarning = tuple[Code, str]
Warnings = Mapping[Code, str]


def by_code(warnings: Iterable[CodedWarning]) -> Warnings:
    """Group warning texts by code. Texts with the same code are joined, and empty texts are dropped."""
    texts = group_by_key((code, text) for code, text in warnings if text)
    return {code: "; ".join(code_texts) for code, code_texts in texts.items()}
