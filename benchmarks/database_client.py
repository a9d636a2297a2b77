"""What the benchmarks of databases run on a lab machine. `URL` is an application's ``DATABASE_URL``.

used UNIT…       processor time (s) and memory (MB) of units
sysbench WORD…   sysbench's mix of reads and writes
write            row after row until its input ends; then the longest gap (s), and the acknowledged rows that are lost
trickle          four rows a second until its input ends; prints the Unix time of each acknowledgement
"""

import json
import os
import re
import subprocess
import sys
import time
from contextlib import suppress
from importlib import import_module
from itertools import pairwise
from pathlib import Path
from select import select
from tempfile import TemporaryDirectory
from typing import Any
from urllib.parse import urlsplit

SERVICES = Path("/sys/fs/cgroup/system.slice")
URL = urlsplit(os.environ.get("DATABASE_URL", ""))
LOGIN = {"host": URL.hostname, "port": URL.port, "user": URL.username, "password": URL.password, "db": URL.path[1:]}


def used(*units: str) -> tuple[float, float]:
    """Memory is without mapped files: lab machines share those, and the kernel can drop them."""
    cpu_us, memory_kb = 0, 0
    for group in (found for unit in units for found in SERVICES.glob(f"**/{unit}.service")):
        cpu_us += int((group / "cpu.stat").read_text().split()[1])
        for process in (group / "cgroup.procs").read_text().split():
            with suppress(OSError):
                text = Path("/proc", process, "smaps_rollup").read_text()
                memory_kb += sum(map(int, re.findall(r"Pss_(?:Anon|Shmem): +(\d+)", text)))
    return cpu_us / 1e6, memory_kb * 1024 / 1e6


def sysbench(*words: str) -> int:
    """Return the number of transactions."""
    driver = "mysql" if URL.scheme == "mysql" else "pgsql"
    login = "".join(f"{driver}-{name}={each}\n" for name, each in LOGIN.items())
    argv = ("sysbench", "--config-file=/dev/stdin", f"--db-driver={driver}", "oltp_read_write", *words)
    with TemporaryDirectory() as folder:
        # For TLS to MariaDB it wants files of these names where it runs.
        for name, own in (("cacert", "ca.crt"), ("client-cert", "host.crt"), ("client-key", "host.key")):
            Path(folder, f"{name}.pem").symlink_to(f"/etc/mysql/tls/{own}")
        options = f"{login}mysql-ssl=on\n"
        done = subprocess.run(argv, input=options, cwd=folder, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(done.stdout + done.stderr)
    return sum(map(int, re.findall(r"transactions: +(\d+)", done.stdout)))


def cursor() -> Any:
    """Open a session through the router of this host."""
    if URL.scheme == "mysql":
        trust = {"ca": os.environ["DB_SSL_CA"]}
        return import_module("pymysql").connect(**LOGIN, ssl=trust, autocommit=True).cursor()
    return import_module("psycopg").connect(URL.geturl(), autocommit=True).cursor()


def write() -> tuple[float, int]:
    """Print a line as soon as the fault may come."""
    session, acknowledged = cursor(), {}
    session.execute("CREATE TABLE IF NOT EXISTS ticks (at BIGINT PRIMARY KEY)")
    begun_s = time.monotonic()
    sys.stdout.write("writing\n")
    sys.stdout.flush()
    while session is None or not select([sys.stdin], [], [], 0)[0]:
        time.sleep(0.02)
        try:
            session = session or cursor()
            session.execute("INSERT INTO ticks VALUES (%s)", (key := time.time_ns(),))
            acknowledged[key] = time.monotonic()
        except Exception:  # The two drivers have no error in common.
            session = None
    session.execute("SELECT at FROM ticks")
    lost = acknowledged.keys() - {row[0] for row in session.fetchall()}
    gap_s = max(after - one for one, after in pairwise((begun_s, *acknowledged.values())))
    return gap_s, len(lost)


def trickle() -> None:
    """Write as a light customer does. A restore may take the table away, so each session creates it."""
    session = None
    while not select([sys.stdin], [], [], 0.25)[0]:
        try:
            if session is None:
                session = cursor()
                session.execute("CREATE TABLE IF NOT EXISTS ticks (at BIGINT PRIMARY KEY)")
            session.execute("INSERT INTO ticks VALUES (%s)", (time.time_ns(),))
            sys.stdout.write(f"{time.time()}\n")
            sys.stdout.flush()
        except Exception:  # The two drivers have no error in common.
            session = None
    sys.exit()


if __name__ == "__main__":
    verb: Any = {"used": used, "sysbench": sysbench, "write": write, "trickle": trickle}[sys.argv[1]]
    json.dump(verb(*sys.argv[2:]), sys.stdout)
