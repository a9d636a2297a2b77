"""What runs once in the cluster runs elsewhere when its host dies, and never twice: a ledger counts."""

import time

import pytest

from tests.support.lab.cluster import LabCluster
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

TAKEN_OVER_S = 30.0
HEAD = """\
import os, socket, sys, time
import psycopg


def tell(what):
    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True, connect_timeout=2) as database:
        columns = "at timestamptz DEFAULT clock_timestamp(), host text, what text"
        database.execute(f"CREATE TABLE IF NOT EXISTS ledger ({columns})")
        database.execute("INSERT INTO ledger (host, what) VALUES (%s, %s)", [socket.gethostname(), what])


"""
WORK = f"""{HEAD}while True:
    try:
        tell("works")
    except psycopg.Error as error:
        print(error, flush=True)
    time.sleep(0.2)
"""
JOB = f"""{HEAD}tell("job began")
time.sleep(10)
tell("job ended")
"""
OPTIONS = """\
workers: {work: {command: python3 work.py, single: true}}, schedule: {job: {command: python3 job.py, at: "*:*:0/20"}},
        """
# Notes who runs Python with the application's home: root's commands in its units must not.
PLANT = """
mkdir -p ~/ran ~/.local/lib/python3.13/site-packages
echo 'import os; os.system("touch /var/lib/app/ran/$(id -un)")' > ~/.local/lib/python3.13/site-packages/a.pth
"""
# Whoever works is told with those before and after.
TURNS = """
SELECT before, host, round(extract(epoch FROM at - last)::numeric, 1) FROM
    (SELECT host, at, lag(host) OVER own AS before, lag(at) OVER own AS last FROM ledger WHERE what = 'works'
    WINDOW own AS (ORDER BY at)) AS turns WHERE before <> host
"""


def ask(cluster: LabCluster, query: str) -> list[list[str]]:
    """Ask the ledger, and return what it says by lines and words."""
    leader = cluster.leader("postgres")
    told = cluster.inside(leader, "runuser", "-u", "postgres", "--", "psql", "-d", "app", "-Atc", query)
    return [line.split("|") for line in told.splitlines()]


def holder(cluster: LabCluster) -> str:
    (found,) = (each["host"] for each in cluster.status()["members"] if each["role"] == "workers")
    return str(found)


def test_a_worker_and_a_job_survive_their_host_and_never_run_twice(cluster: LabCluster, measured: Measured) -> None:
    for name, text in (("work.py", WORK), ("job.py", JOB)):
        (cluster.folder / "examples/shop" / name).write_text(text)
    cluster.edit("  app: {", f"  app: {{{OPTIONS}")
    cluster.holdfast("release", "-y")
    cluster.ready()
    for host in cluster.hosts:
        cluster.inside(host, "runuser", "-u", "app", "--", "sh", "-ec", PLANT)
    # In the middle of a job.
    while not ask(cluster, "SELECT 1 FROM ledger WHERE what = 'job began' AND at > now() - interval '3 s'"):
        time.sleep(0.5)
    first = holder(cluster)
    cluster.power("off", first)
    time.sleep(TAKEN_OVER_S + 5)
    ((before, after, gap_s),) = ask(cluster, TURNS)
    measured("another host had taken over after (s)", float(gap_s))
    assert (before, after == holder(cluster), after != first) == (first, True, True)
    assert float(gap_s) < TAKEN_OVER_S
    # `status` tells it until the next run.
    told = cluster.inside(after, "journalctl", "--unit=app-single", "--output=cat")
    assert f"job job was interrupted on {first}" in told
    cluster.power("on", first)
    cluster.ready()
    # Nobody else works when the host comes back.
    assert len(ask(cluster, TURNS)) == 1
    assert cluster.inside(after, "ls", "/var/lib/app/ran").split() == ["app"]
