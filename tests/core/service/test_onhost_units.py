"""What runs on a server, whose it is, and apt: on files of this machine, and on a pretended systemd."""

import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any, cast

import pytest

from holdfast.core.contract.templates import render
from holdfast.core.service import packages, units
from holdfast.host.commands import Result
from holdfast.host.errors import HostError
from holdfast.host.ledger import Ledger, read_ledger, write_ledger
from tests.support.project import ROOT

Data = dict[str, Any]


def ledger_with(**keys: object) -> Ledger:
    return cast(Ledger, keys)


class Server:
    """A folder with dpkg's lists and processes, and answers of systemd."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.packages, self.proc = folder / "info", folder / "proc"
        self.packages.mkdir()
        self.proc.mkdir()
        self.facts: dict[str, Data] = {}
        self.listeners = self.sockets = ""
        monkeypatch.setattr(units, "DPKG_INFO", self.packages)
        monkeypatch.setattr(units, "PROC", self.proc)
        monkeypatch.setattr(
            units, "read_unit_properties", lambda names, _: {name: self.facts.get(name, {}) for name in names}
        )
        monkeypatch.setattr(units, "ask", self.run)
        monkeypatch.setattr(units, "run_checked", lambda _argv: self.sockets)

    def run(self, _argv: list[str], _timeout_s: float = 0) -> Result:
        return Result("ss", 0, self.listeners)

    def package(self, name: str, *files: str, at: float = 0.0) -> None:
        path = self.packages / f"{name}.list"
        path.write_text("".join(f"{file}\n" for file in files))
        os.utime(path, (at, at))

    def process(self, pid: int, unit: str, maps: str = "") -> None:
        folder = self.proc / str(pid)
        folder.mkdir()
        (folder / "cgroup").write_text(f"0::/system.slice/system-x.slice/{unit}\n")
        (folder / "exe").symlink_to(f"/usr/sbin/{unit}-{pid}")
        (folder / "cwd").symlink_to("/var/lib/books")
        (folder / "comm").write_text("books\n")
        (folder / "maps").write_text(maps)


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Server:
    return Server(tmp_path, monkeypatch)


def test_services_that_came_with_the_application_are_loose_unless_they_are_somebodys(server: Server) -> None:
    server.package(
        "flux",
        "/usr/lib/systemd/system/flux.service",
        "/usr/lib/systemd/system/flux-clean.timer",
        "/usr/lib/systemd/system/flux@.service",
        "/etc/init.d/old",
        "/etc/init.d/fluxd",
    )
    server.package("httpd", "/lib/systemd/system/httpd.service", "/lib/systemd/system/mine.service")
    on = {"UnitFileState": "enabled", "FragmentPath": "/usr/lib/systemd/system/x"}
    server.facts = {
        "flux.service": on,
        "flux-clean.timer": on,
        "fluxd.service": on | {"Id": "flux.service"},
        "old.service": {"UnitFileState": "generated"},
        "httpd.service": on,
        "mine.service": on | {"FragmentPath": "/etc/systemd/system/mine.service"},
    }
    ledger = ledger_with(masked=["flux", "httpd"], units={})
    assert units.find_autostart_units(ledger) == {
        "flux": ["flux-clean.timer", "flux.service", "old.service"],
        "httpd": ["httpd.service"],
    }
    assert units.find_autostart_units(ledger_with(masked=ledger["masked"], units={"httpd.service": {}})).keys() == {
        "flux"
    }
    assert units.find_autostart_units(ledger_with(masked=[], units={})) == {}


GONE = "7f00-7f10 r-xp 00000000 00:1f 77 /usr/lib/x86_64-linux-gnu/libssl.so.3 (deleted)\n"
DATA_GONE = "7f00-7f10 r--p 00000000 00:1f 77 /usr/lib/locale/locale-archive (deleted)\n"


def test_a_unit_is_outdated_when_a_program_a_library_or_a_package_that_it_reads_was_replaced(server: Server) -> None:
    server.facts = {
        name: {"ActiveState": "active", "ExecMainStartTimestamp": "@1000"} for name in ("web", "lock", "app", "fresh")
    }
    server.facts = {f"{name}.service": found for name, found in server.facts.items()}
    server.process(7, "web.service", GONE)
    server.process(8, "lock.service", DATA_GONE)
    server.process(9, "fresh.service")
    server.process(10, "user.service", GONE)
    server.package("python3-django", at=2000)
    server.package("python3-old", at=900)
    asked = {"web.service": [], "lock.service": [], "app.service": ["python3-old", "python3-django"]}
    found = units.find_outdated_units(asked | {"fresh.service": ["python3-old"]}, server.facts)
    assert found == {"web.service": "libssl.so.3", "app.service": "python3-django"}


def test_services_in_the_way_are_found_by_their_unit_and_by_their_port(server: Server) -> None:
    server.facts = {
        "sql.service": {"ConsistsOf": "sql@main.service"},
        "sql@main.service": {"MainPID": "7", "Description": "a database"},
        "cache.service": {"MainPID": "9"},
        "books.service": {"Description": "books"},
    }
    for pid, unit in ((7, "sql@main.service"), (8, "books.service"), (9, "cache.service")):
        server.process(pid, unit)
    server.listeners = (
        'LISTEN 0 5 127.0.0.1:5432 0.0.0.0:* users:(("postgres",pid=7,fd=6))\n'
        'LISTEN 0 5 [::]:80 [::]:* users:(("books",pid=8,fd=3),("books",pid=88,fd=3))\n'
        'LISTEN 0 5 0.0.0.0:22 0.0.0.0:* users:(("sshd",pid=8,fd=3))\n'
        'LISTEN 0 5 0.0.0.0:6379 0.0.0.0:* users:(("cache",pid=9,fd=3))\n'
        # It has ended between the two looks.
        'LISTEN 0 5 0.0.0.0:81 0.0.0.0:* users:(("web",pid=10,fd=3))\n'
    )
    wanted = {
        "units": {"sql.service": "sql@a", "cache.service": "cache@a"},
        "ports": {"5432": "sql@a", "80": "web@a", "6379": "cache@a", "81": "web@a"},
    }
    found = {
        each["unit"]: each
        for each in units.find_foreign_services(**wanted, ledger=ledger_with(units={"cache.service": {}}, files={}))
    }
    assert found.keys() == {"sql@main.service", "books.service"}
    assert found["sql@main.service"] == {
        "unit": "sql@main.service",
        "member": "sql@a",
        "ports": ["5432"],
        "folder": "/var/lib/books",
        "description": "a database",
    }
    assert (found["books.service"]["member"], found["books.service"]["ports"]) == ("web@a", ["80"])


def test_a_port_that_systemd_listens_on_for_a_unit_is_that_units(server: Server) -> None:
    server.process(1, "init.scope")
    listening = 'LISTEN 0 5 10.0.0.1:{0} 0.0.0.0:* users:(("systemd",pid=1,fd=6))\n'
    server.sockets = (
        '[{"listen": "10.0.0.1:80", "unit": "web.socket"}, {"listen": "10.0.0.1:81", "unit": "own.socket"}]'
    )
    server.listeners = listening.format(80) + listening.format(81)
    ledger = ledger_with(units={}, files={"/etc/systemd/system/own.socket": {}})
    found = units.find_foreign_services({}, {"80": "edge@a", "81": "own@a"}, ledger)
    assert [(each["unit"], each["ports"]) for each in found] == [("web.socket", ["80"])]


def held(path: Path, seconds: float) -> "subprocess.Popen[bytes]":
    """A process of its own that holds a lock as apt does."""
    program = (
        f"import fcntl, time; file = open({str(path)!r}, 'w'); fcntl.lockf(file, fcntl.LOCK_EX);"
        f"print('held', flush=True); time.sleep({seconds})"
    )
    process = subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE)
    assert process.stdout
    process.stdout.readline()
    return process


def test_apts_locks_are_waited_for_and_their_holder_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(packages, "LOCKS", (str(tmp_path / "none"), str(tmp_path / "lists")))
    monkeypatch.setattr(packages, "LOCK_POLL_S", 0.02)
    with held(tmp_path / "lists", 0.5) as holder:
        assert packages.run_apt(["echo", "done"], 5) == "done\n"
        assert holder.poll() is not None or packages.find_lock_holder(str(tmp_path / "lists")) == ""
    told = capsys.readouterr().out
    assert told.count("waiting for apt") == 1
    assert f"(pid {holder.pid})" in told
    with held(tmp_path / "lists", 60) as holder:
        monkeypatch.setattr(packages, "LOCK_TIMEOUT_S", 0.1)
        with pytest.raises(HostError, match=rf"in use by .*python.*\(pid {holder.pid}\)"):
            packages.run_apt(["echo", "done"], 5)
        holder.kill()


def test_a_failure_that_is_no_lock_is_told_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(packages, "LOCKS", ())
    with pytest.raises(HostError, match="no such package"):
        packages.run_apt(["sh", "-c", "echo E: no such package >&2; exit 100"], 5)


@pytest.mark.parametrize(
    ("words", "answer"),
    [
        (("nginx.service", "restart"), 101),
        (("--quiet", "nginx", "restart", "2"), 101),
        (("nginx.service", "stop"), 101),
        (("nginx", "upgrade"), 101),
        (("nginx", "rotate"), 0),
        (("nginx.service", "reload"), 0),
        (("ssh.service", "restart"), 0),
        (("inx.service", "restart"), 0),
        (("cron.service", "start"), 104),
    ],
)
def test_packages_may_not_restart_what_is_ours(tmp_path: Path, words: tuple[str, ...], answer: int) -> None:
    """The policy that was there before has its say about all others."""
    text = render("holdfast.engines.system.base", "policy.sh.j2")
    script, own = tmp_path / "policy", tmp_path / "former" / "usr/sbin/policy-rc.d"
    script.write_text(text.replace("/var/lib/holdfast", str(tmp_path)))
    (tmp_path / "units").write_text("nginx.service\npatroni.service\n")
    own.parent.mkdir(parents=True)
    own.write_text('#!/bin/sh\n[ "$1" != cron.service ] || exit 104\n')
    own.chmod(0o755)
    environment = {"PATH": os.environ["PATH"]}
    assert subprocess.run(["sh", script, *words], env=environment, check=False).returncode == answer
    quiet = environment | {"HOLDFAST_INSTALLS": "1"}
    assert subprocess.run(["sh", script, *words], env=quiet, check=False).returncode == 101


def test_the_names_of_our_units_stand_in_a_plain_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.host.ledger.LEDGER", tmp_path / "ledger.json")
    monkeypatch.setattr("holdfast.host.ledger.replace", lambda path, data, *_: path.write_bytes(data))
    ledger = read_ledger()
    write_ledger(ledger | {"units": {"b.service": {}, "a.service": {}}})
    assert (tmp_path / "units").read_text() == "a.service\nb.service\n"


def test_a_service_restarts_with_its_socket() -> None:
    """Otherwise systemd refuses to restart the socket while somebody uses it, and apply fails."""
    sockets = [each for each in (ROOT / "src").rglob("*.socket.j2") if "Accept=yes" not in each.read_text()]
    assert sockets
    for each in sockets:
        service = each.with_name(each.name.replace(".socket", ".service"))
        assert re.search(r"^Requires=.*\.socket", service.read_text(), re.MULTILINE), service
