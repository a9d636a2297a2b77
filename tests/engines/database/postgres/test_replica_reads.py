"""The manual's recipe for reads on replicas, on a real leader and replica. Patroni and the router are left out."""

import os
import re
from pathlib import Path

import pytest

from holdfast.host.waiting import holds_within
from tests.support.cluster_files import build_design, cluster_file
from tests.support.project import ROOT
from tests.support.rig import running_rig

pytestmark = [pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="a rig needs root")]

LEADER, REPLICA = 5440, 5441
AS_POSTGRES = ("setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", "sh", "-ec")
PROGRAMS = "PATH=$PATH:$(echo /usr/lib/postgresql/*/bin); "


def test_the_recipe_tells_a_stale_replica_from_a_current_one(tmp_path: Path) -> None:
    ask_position, ask_replica = re.findall(r"```sql\n(.*)\n```", (ROOT / "docs/if-you-came-for.md").read_text())
    with running_rig(tmp_path / "rig", build_design(cluster_file("database: {}"))) as rig:

        def sql(port: int, statement: str) -> str:
            options = ("--host=127.0.0.1", f"--port={port}", "--username=postgres", "--quiet", "-At")
            return rig.run("psql", *options, "--command", statement, check=False).stdout.strip()

        def start(port: int, preparation: str) -> None:
            rig.run(*AS_POSTGRES, f"{PROGRAMS}{preparation} --no-sync --pgdata=/tmp/{port}")
            rig.start(str(port), *AS_POSTGRES, f"{PROGRAMS}exec postgres -D /tmp/{port} -p {port} -k /tmp")
            assert holds_within(lambda: sql(port, "SELECT 1") == "1", 180, 0.5)

        def is_current(port: int) -> str:
            return sql(port, f"PREPARE recipe AS {ask_replica}; EXECUTE recipe('{position}')")

        rig.run("install", "-d", "-m", "1777", "/dev/shm")
        start(LEADER, "initdb --locale=C")
        sql(LEADER, "CREATE TABLE orders (id int)")
        start(REPLICA, f"pg_basebackup --host=127.0.0.1 --port={LEADER} --checkpoint=fast --write-recovery-conf")
        sql(LEADER, "ALTER SYSTEM SET synchronous_standby_names = '*'")
        sql(LEADER, "SELECT pg_reload_conf()")
        assert holds_within(lambda: sql(LEADER, "SELECT sync_state FROM pg_stat_replication") == "sync", 60, 0.5)
        sql(REPLICA, "SELECT pg_wal_replay_pause()")
        assert holds_within(lambda: sql(REPLICA, "SELECT pg_get_wal_replay_pause_state()") == "paused", 30, 0.5)
        # The commit is synchronous, and the replica has stored it.
        assert sql(LEADER, "INSERT INTO orders VALUES (1) RETURNING id") == "1"
        position = sql(LEADER, ask_position)
        assert (sql(REPLICA, "SELECT count(*) FROM orders"), is_current(REPLICA)) == ("0", "f")
        assert is_current(LEADER) == "t"
        sql(REPLICA, "SELECT pg_wal_replay_resume()")
        assert holds_within(lambda: is_current(REPLICA) == "t", 30, 0.1)
        assert sql(REPLICA, "SELECT count(*) FROM orders") == "1"
