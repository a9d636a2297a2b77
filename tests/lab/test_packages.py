"""Debian's Redmine and PostfixAdmin as `examples/packages` has them: neither is told to use TLS."""

import re
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.support.lab.cluster import LabCluster
from tests.support.lab.form_users import POSTFIXADMIN, REDMINE, Clerk
from tests.support.lab.measurements import Measured
from tests.support.lab.programs import ON_MARIADB, ON_POSTGRES

pytestmark = [pytest.mark.lab, pytest.mark.long]

OFFICES = {ON_MARIADB: REDMINE, ON_POSTGRES: POSTFIXADMIN}
# Clients without TLS. Each says how the server sees its session, and then what the clerks have entered.
ROWS = {
    ON_MARIADB: 'MYSQL_PWD=$DB_PASSWORD mariadb --skip-ssl -h "$DB_HOST" -P "$DB_PORT" -u "$DB_USER" -BN "$DB_NAME" '
    "-e \"SHOW STATUS LIKE 'Ssl_version'; SELECT lastname FROM users\"",
    ON_POSTGRES: 'PGSSLMODE=disable PGPASSWORD=$DB_PASSWORD psql -h "$DB_HOST" -p "$DB_PORT" -U "$DB_USER" -At '
    "-c 'SELECT version FROM pg_stat_ssl WHERE pid = pg_backend_pid()' -c 'SELECT domain FROM domain'",
}
# So many entries are acknowledged before the cut, and after it.
ENTRIES, BACK_WITHIN_S = 5, 150.0


def password_of(programs: LabCluster, layer: str) -> str:
    environment = programs.inside("a", "cat", f"/etc/holdfast/app-{layer}.env")
    return str(re.findall(r'(?m)^ADMIN_PASSWORD="(\w+)', environment)[0])


def clerk_of(programs: LabCluster, layer: str, folder: Path) -> Clerk:
    options = ("--cacert", str(programs.authority), "--connect-to", f"::{programs.vip}:")
    clerk = Clerk(OFFICES[layer], f"https://{layer}.example.org", options, folder / layer)
    assert not clerk.log_in("admin")
    assert clerk.log_in(password_of(programs, layer))
    return clerk


def new_name() -> str:
    return f"x{uuid.uuid4().hex[:12]}.example.org"


def enter_through(clerk: Clerk, password: str, dark: threading.Event) -> tuple[list[str], float]:
    """Make entries until enough have begun in the dark; return those that were acknowledged, and the longest gap."""
    acknowledged, left, longest_s, last_s = list[str](), ENTRIES, 0.0, time.monotonic()
    while left:
        assert time.monotonic() - last_s < BACK_WITHIN_S, f"{clerk.url} takes no entries"
        after_cut = dark.is_set()
        if clerk.enter(name := new_name()):
            acknowledged.append(name)
            left -= after_cut
            longest_s, last_s = max(longest_s, time.monotonic() - last_s), time.monotonic()
        else:
            # The cache may have lost the login.
            clerk.log_in(password)
            time.sleep(0.5)
    return acknowledged, longest_s


def test_no_acknowledged_entry_is_lost_when_the_writer_of_both_databases_loses_power(
    programs: LabCluster, measured: Measured, tmp_path: Path
) -> None:
    writer = programs.leader("postgres", seen=programs.healthy())
    if programs.leader("mariadb") != writer:
        programs.holdfast("switchover", "--layer", "mariadb", "--to", writer, "-y")
    clerks = {layer: clerk_of(programs, layer, tmp_path) for layer in OFFICES}
    passwords = {layer: password_of(programs, layer) for layer in OFFICES}
    # One login holds on all servers.
    before = {layer: [new_name() for _ in range(ENTRIES)] for layer in OFFICES}
    assert [name for layer, names in before.items() for name in names if not clerks[layer].enter(name)] == []
    assert clerks[ON_MARIADB].attach("note.txt", note := new_name())
    dark = threading.Event()
    try:
        with ThreadPoolExecutor() as threads:
            work = {layer: threads.submit(enter_through, clerks[layer], passwords[layer], dark) for layer in OFFICES}
            try:
                programs.power("off", writer)
            finally:
                dark.set()
    finally:
        programs.power("on", writer)
    programs.ready(300)
    for layer, each in work.items():
        acknowledged, longest_s = each.result()
        measured(f"{layer}: entries around the cut", len(acknowledged))
        measured(f"{layer}: the longest gap (s)", longest_s)
        found = programs.holdfast("app", "run", "--app", layer, "--", "sh", "-c", ROWS[layer]).stdout.split()
        assert "TLSv1.3" in found
        assert {*before[layer], *acknowledged} - {*found} == set()
    for host in programs.hosts:
        assert programs.inside(host, "grep", "-rl", note, f"/var/lib/app-{ON_MARIADB}/attachments/")


def test_a_package_writes_to_folders_of_its_own_and_is_prepared_once(programs: LabCluster) -> None:
    programs.ready()
    script = "touch /var/lib/redmine/mine && ! touch /var/log/redmine/default/mine && id -un"
    done = programs.holdfast("app", "run", "--app", ON_MARIADB, "--", "sh", "-c", script)
    assert f"app-{ON_MARIADB}" in done.stdout.split()
    for host in programs.hosts:
        assert programs.inside(host, "find", "/var/lib/redmine", "-user", f"app-{ON_MARIADB}") == ""
    assert programs.data("plan", expect=None)["changes"] == []


def test_logs_come_from_the_journals_without_a_layer_for_them(programs: LabCluster) -> None:
    word = uuid.uuid4().hex
    for host in programs.hosts:
        programs.inside(host, "sh", "-c", f"logger --priority err 'Lost {word}'; journalctl --sync")
    lines = programs.data("logs", f"lost {word}", "--level", "error", "--since", "10m")["lines"]
    assert [(each["host"], each["text"]) for each in lines] == [(host, f"Lost {word}") for host in programs.hosts]
    assert programs.data("logs", word[:-1])["lines"] == []
    assert "Listening on" in programs.holdfast("logs", "--app", ON_MARIADB, "listening").stdout


def test_a_failed_start_shows_the_error_above_its_stack_trace(programs: LabCluster) -> None:
    programs.edit("    writable: [/var/cache/redmine, /var/lib/redmine]\n", "")
    try:
        assert "Read-only file system" in programs.holdfast("apply", "-y", "--timeout", "25", expect=1).stderr
    finally:
        programs.file.write_text(programs.spec)
        programs.holdfast("apply", "-y", timeout_s=600)
