# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
# Per-member settings only. Shared settings are in dynamic.json and restart.json, and are stored in the dcs.
scope: shop
namespace: /holdfast/
name: a

log:
  level: INFO
  # The journal adds the time.
  format: '%(levelname)s: %(message)s'

restapi:
  listen: 10.77.0.11:8008
  connect_address: 10.77.0.11:8008
  certfile: /etc/patroni/tls/host.crt
  keyfile: /etc/patroni/tls/host.key
  cafile: /etc/patroni/tls/api/clients.crt
  # Any client may read the role, as routers do. Changes require a client certificate issued for this API.
  verify_client: optional
  # The routers' checks fill the default of 5 within a second, and a busy leader would then look like a dead host.
  request_queue_size: 128

ctl:
  cacert: /etc/patroni/tls/ca.crt
  certfile: /etc/patroni/tls/api/host.crt
  keyfile: /etc/patroni/tls/api/host.key

etcd3:
  protocol: https
  # Tried in this order (use_proxies), the local member first: a member chosen at random may die with another host,
  # and Patroni would act on a stale view until its next request there times out.
  hosts:
  - 127.0.0.1:2379
  - 10.77.0.12:2379
  - 10.77.0.13:2379
  use_proxies: true
  cacert: /etc/patroni/tls/dcs/ca.crt
  cert: /etc/patroni/tls/dcs/host.crt
  key: /etc/patroni/tls/dcs/host.key

bootstrap:
  # Applies until dynamic.json is stored, right after the first start. (Patroni accepts synchronous_mode quorum, but
  # --validate-config of 4.0 accepts only on and off here.)
  dcs: {"failsafe_mode": true, "loop_wait": 1, "maximum_lag_on_failover": 1048576, "postgresql": {"parameters": {"archive_command": "/usr/local/lib/holdfast/pgbackrest-push %p", "archive_mode": "on", "archive_timeout": "30s", "checkpoint_completion_target": "0.9", "checkpoint_timeout": "5min", "client_connection_check_interval": "5s", "effective_cache_size": "1GB", "hot_standby": "on", "hot_standby_feedback": "on", "idle_in_transaction_session_timeout": "10min", "log_destination": "stderr", "log_line_prefix": "[%p] %q%u@%d %h ", "log_lock_waits": "on", "log_timezone": "UTC", "logging_collector": "off", "max_connections": "200", "max_replication_slots": "16", "max_slot_wal_keep_size": "1GB", "max_standby_archive_delay": "3s", "max_standby_streaming_delay": "3s", "max_wal_senders": "16", "max_wal_size": "2GB", "password_encryption": "scram-sha-256", "pg_stat_statements.track_utility": "off", "random_page_cost": "1.1", "shared_buffers": "256MB", "shared_preload_libraries": "pg_stat_statements", "ssl": "on", "ssl_cert_file": "/etc/patroni/tls/host.crt", "ssl_key_file": "/etc/patroni/tls/host.key", "ssl_min_protocol_version": "TLSv1.2", "tcp_keepalives_count": "3", "tcp_keepalives_idle": "5", "tcp_keepalives_interval": "3", "tcp_user_timeout": "10s", "temp_file_limit": "5GB", "timezone": "UTC", "unix_socket_directories": "/var/run/postgresql", "wal_keep_size": "512MB", "wal_level": "replica", "wal_log_hints": "on", "wal_receiver_status_interval": "1s", "wal_receiver_timeout": "5s", "wal_retrieve_retry_interval": "1s", "wal_sender_timeout": "5s"}, "recovery_conf": {"restore_command": "/usr/local/lib/holdfast/pgbackrest-fetch %f %p"}, "remove_data_directory_on_diverged_timelines": false, "remove_data_directory_on_rewind_failure": false, "use_pg_rewind": true, "use_slots": true}, "primary_start_timeout": 0, "primary_stop_timeout": 10, "retry_timeout": 5, "synchronous_mode": true, "synchronous_mode_strict": true, "synchronous_node_count": 1, "ttl": 20}
  # If all servers are new, restore the latest backup. Without any backup, create an empty database.
  method: archive
  archive:
    command: /usr/local/lib/holdfast/postgres-tool bootstrap /etc/patroni/facts.json --encoding=UTF8 --locale-provider=builtin --builtin-locale=C.UTF-8 --locale=C.UTF-8 --data-checksums --wal-segsize=2 --auth-local=peer --auth-host=scram-sha-256
    no_params: true

postgresql:
  listen: 10.77.0.11:5432
  connect_address: 10.77.0.11:5432
  bin_dir: /usr/lib/postgresql/17/bin
  bin_name:
    pg_basebackup: /usr/local/lib/holdfast/postgres-clone
    # First saves the WAL that the rewind discards.
    pg_rewind: /usr/local/lib/holdfast/postgres-rewind
  data_dir: /var/lib/postgresql/17/shop
  pgpass: /var/lib/postgresql/.pgpass-patroni
  use_unix_socket: true
  use_unix_socket_repl: true
  # Refuses when the dcs no longer says that this member leads.
  pre_promote: /usr/local/lib/holdfast/postgres-leads
  callbacks:
    on_role_change: /usr/local/lib/holdfast/postgres-promoted
  authentication:
    # The superuser has no password: it connects only through the local socket.
    superuser:
      username: postgres
    replication:
      username: replicator
      password: @@database/replicator@@
      sslmode: verify-full
      sslrootcert: /etc/patroni/tls/ca.crt
    rewind:
      username: rewinder
      password: @@database/rewinder@@
      sslmode: verify-full
      sslrootcert: /etc/patroni/tls/ca.crt
  pg_hba:
  - local all postgres peer
  # Patroni queries the local timeline three or four times in an election. With a password, each login would cost 4096
  # SCRAM rounds at both ends; peer authentication costs nothing.
  - local replication replicator,replicator-rotation peer map=patroni
  # The server's system user handles an application's data as that data's owner, not as the superuser.
  - local all all peer map=owners
  # The stand-ins exist only during a rotation. They are always listed, as a peer may be a phase behind.
  - hostssl replication replicator,replicator-rotation 10.77.0.11/32 scram-sha-256
  - hostssl postgres rewinder,rewinder-rotation 10.77.0.11/32 scram-sha-256
  - hostssl replication replicator,replicator-rotation 10.77.0.12/32 scram-sha-256
  - hostssl postgres rewinder,rewinder-rotation 10.77.0.12/32 scram-sha-256
  - hostssl replication replicator,replicator-rotation 10.77.0.13/32 scram-sha-256
  - hostssl postgres rewinder,rewinder-rotation 10.77.0.13/32 scram-sha-256
  - hostssl app app 10.77.0.11/32 scram-sha-256
  - hostssl app app 10.77.0.12/32 scram-sha-256
  - hostssl app app 10.77.0.13/32 scram-sha-256
  - hostssl app-trial app-trial 10.77.0.11/32 scram-sha-256
  pg_ident:
  - patroni postgres replicator
  - patroni postgres replicator-rotation
  - owners postgres all
  create_replica_methods:
  - basebackup
  basebackup:
    # The copy begins at once instead of at the leader's next checkpoint.
    checkpoint: fast
    max-rate: 200M
