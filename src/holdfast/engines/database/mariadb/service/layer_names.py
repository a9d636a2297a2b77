"""The names of one database layer's system user, units, paths and secrets. Each layer is its own Galera cluster."""

LIBRARY = "/usr/local/lib/holdfast"
TOOL = f"{LIBRARY}/galera-tool"
# The GTID domain IDs of two sites differ by this much. Each member uses one of the IDs in between for its own
# unreplicated changes.
DOMAINS_PER_SITE = 100


class GaleraNames:
    """The names of one layer. ``layer`` is "" for the first layer, which has the names of Debian's package."""

    def __init__(self, layer: str = "") -> None:
        self.layer = layer
        self.suffix = suffix = f"-{layer}" if layer else ""
        # The system user that runs the server, the status service and the arbitrator. It is a superuser in SQL.
        self.user = f"mariadb{suffix}" if layer else "mysql"
        # setpriv is used because it opens no login session. The journal would log every such session.
        self.as_user = ("setpriv", f"--reuid={self.user}", f"--regid={self.user}", "--init-groups", "--")
        self.secret_prefix = f"galera{suffix}"
        # Names the CA and the certificates with which members authenticate each other.
        self.purpose = f"sql{suffix}"

        self.unit, self.status_unit = f"mariadb{suffix}.service", f"galera-status{suffix}.service"
        self.arbitrator_unit, self.site_unit = f"galera-arbitrator{suffix}.service", f"galera-site{suffix}.service"
        # The units that make backups and archive the binlog run as root, because only root can open the repositories.
        self.archive_unit, self.archive_timer = f"galera-archive{suffix}.service", f"galera-archive{suffix}.timer"
        self.backup_unit, self.copy_unit = f"galera-backup{suffix}.service", f"galera-copy{suffix}.service"
        self.test_unit, self.test_timer = f"galera-proof{suffix}.service", f"galera-proof{suffix}.timer"
        self.seed_unit, self.seed_path_unit = f"galera-seed{suffix}.service", f"galera-seed{suffix}.path"

        self.configuration = f"/etc/{self.user}"
        self.defaults_file = f"{self.configuration}/my.cnf"
        # These options keep MariaDB's programs from reading the first layer's option files. They must come first on
        # the command line.
        self.defaults_options = (f"--defaults-file={self.defaults_file}",) if layer else ()
        self.settings_file = f"{self.configuration}/mariadb.conf.d/90-holdfast.cnf"
        # The parameters that can also be changed on a running server.
        self.parameters_file = f"{self.configuration}/mariadb.conf.d/91-holdfast.cnf"
        self.init_file = f"{self.configuration}/holdfast-init.sql"
        self.accounts_file = f"{self.configuration}/accounts.json"
        self.arbitrator_file = f"{self.configuration}/garbd.cnf"
        self.tls = f"{self.configuration}/tls"
        self.facts_file = f"/etc/holdfast/galera{suffix}.json"
        # The running programs read this file again and again, so a new durability restarts nothing.
        self.durability_file = f"/etc/holdfast/galera{suffix}.durability"
        self.tmpfiles_name = f"mariadb{suffix}.conf"
        # Our wrappers for the programs of a full state transfer (SST). The server searches this folder first.
        self.sst_wrappers = f"{LIBRARY}/galera-sst{suffix}"
        self.log_filter = f"{LIBRARY}/galera-log-filter{suffix}"
        self.notify_script = f"{LIBRARY}/galera-notify{suffix}"

        self.data = f"/var/lib/{self.user}"
        # The status service's folder below /var/lib.
        self.status_state_name = f"galera-status{suffix}" if layer else "galera"
        # Only root writes here.
        self.archive_state = f"/var/lib/galera-archive{suffix}"
        # The outcome of seeding (filling an empty database from its backups), which the next `holdfast apply` prints.
        self.seed_message_file = f"{self.archive_state}/seeded"

        # The runtime folders (below /run) of the server, the arbitrator and the seeding unit.
        self.runtime_name = self.user if layer else "mysqld"
        self.arbitrator_runtime_name, self.seed_runtime_name = f"galera-arbitrator{suffix}", f"galera-seed{suffix}"
        self.runtime = f"/run/{self.runtime_name}"
        self.socket = f"{self.runtime}/mysqld.sock"
        # The folder for log lines about damaged pages. `corruption.py` checks whether the damage is real.
        self.hints = f"{self.runtime}/hints"
        # When no member has data, the bootstrapping member creates this file to ask `seed.py` for the backups.
        self.seed_wanted = f"{self.runtime}/seed"
        self.vote_file = f"/run/{self.arbitrator_runtime_name}/vote.json"
        self.status_runtime_name = f"galera-status{suffix}"
        # The other members that have the current data (`second_copy.py`).
        self.partners_file = f"/run/{self.status_runtime_name}/partners"

    def secret(self, account: str) -> str:
        """Return the name of the secret that holds an account's password."""
        return f"{self.secret_prefix}/{account}"

    def tool_argv(self, name: str, *arguments: str) -> tuple[str, ...]:
        """Return the command line that runs one of the programs in `service/`."""
        return (TOOL, name, self.facts_file, *arguments)

    def client_argv(self, program: str, *arguments: str) -> tuple[str, ...]:
        """Return the command by which root runs one of MariaDB's clients on the local server.

        The client runs as the server's user, not as root. Otherwise that user could replace the socket with a link,
        and lead root to another layer's server.
        """
        login = ("--no-defaults", f"--socket={self.socket}", f"--user={self.user}")
        return (*self.as_user, program, *login, *arguments)
