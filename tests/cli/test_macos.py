"""Everything but the lab works without the interfaces that only Linux has. This imitates macOS; it is not one."""

import ast
import hashlib
import re
import subprocess
import sys
from pathlib import Path

import pytest

from holdfast.common.errors import Exit
from holdfast.config.load import load
from tests.support import project
from tests.support.cli import a_shop

WITHOUT_LINUX = """
import os, platform, re, select, signal, socket, sys, time

LINUX_NAMES = {
    os: "sched_(?!yield).*|SCHED_RESET_ON_FORK|O_(PATH|TMPFILE|DIRECT|NOATIME)|pidfd_.*|memfd_.*|.*xattr|posix_fa.*"
    "|fdatasync|unshare|setns|CLONE_.*|pipe2|[gs]etres[ug]id|splice|copy_file_range|eventfd.*|getrandom",
    select: "epoll|EPOLL.*",
    signal: "pidfd_.*|SIGRT.*|sigtimedwait|sigwaitinfo",
    socket: "TCP_(USER_TIMEOUT|KEEPIDLE|CORK|QUICKACK)|SO_(BINDTODEVICE|MARK|PEERCRED)|AF_(PACKET|NETLINK)",
    time: "CLOCK_BOOTTIME",
}
for module, pattern in LINUX_NAMES.items():
    for name in filter(re.compile(pattern).fullmatch, dir(module)):
        delattr(module, name)
platform.system = lambda: "Darwin"

def hide_kernel_files(event, arguments):
    if event in ("open", "os.listdir", "os.scandir") and str(arguments[0]).startswith(("/proc", "/sys")):
        raise FileNotFoundError(2, "No such file or directory", arguments[0])

sys.addaudithook(hide_kernel_files)
"""
NEWER_THAN_MACOS = re.compile(r"\b(mapfile|readarray|coproc|sha256sum|(declare|local) -[An])\b|\|&|&>>|\$\{\w+[,^]")


def run_without_linux(folder: Path, code: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    argv = [sys.executable, "-c", WITHOUT_LINUX + code, *arguments]
    return subprocess.run(argv, cwd=folder, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)


@pytest.mark.slow
def test_commands_work_and_the_lab_names_an_alternative(tmp_path: Path) -> None:
    a_shop(tmp_path)
    code = """
from holdfast.cli import main
from holdfast.cli.dispatch import load_command
from holdfast.cli.verbs import all_verbs

for verb in all_verbs():
    load_command(verb)
exit_codes = []
for command in sys.argv[1:]:
    sys.argv = ["holdfast", *command.split()]
    try:
        main()
    except SystemExit as stop:
        exit_codes.append(int(stop.code))
print(exit_codes)
"""
    commands = ("check", "show config files", "show design design.html", "drill list", "lab up")
    result = run_without_linux(tmp_path, code, *commands)
    assert result.returncode == 0, result.stderr
    assert ast.literal_eval(result.stdout.splitlines()[-1]) == [*[Exit.OK] * 4, Exit.ERROR], result.stderr
    assert "a lab needs Linux: run it in a virtual machine" in " ".join(result.stderr.split())
    assert not (tmp_path / ".holdfast/ssh").exists(), "a lab's key would keep commands from reaching real servers"


def test_a_drill_runs_at_ordinary_priority(tmp_path: Path) -> None:
    code = "from holdfast.testing.drills.priority import raised_priority\n"
    code += "with raised_priority() as result: print(result)"
    result = run_without_linux(tmp_path, code)
    assert result.stdout == "False\n", result.stderr


def test_files_are_written_and_read(tmp_path: Path) -> None:
    code = """
from pathlib import Path
from holdfast.host import files

path = Path("new/note").resolve()
files.make_folder(path.parent)
files.replace(path, b"text")
print(files.digest_of(path))
"""
    result = run_without_linux(tmp_path, code)
    assert result.stdout.strip() == hashlib.sha256(b"text").hexdigest(), result.stderr


def test_opening_a_folder_in_the_finder_makes_no_new_release(tmp_path: Path) -> None:
    a_shop(tmp_path)
    spec = load(tmp_path / "cluster.yaml")
    (tmp_path / "examples/shop/.DS_Store").write_bytes(b"\0")
    assert load(tmp_path / "cluster.yaml") == spec


@pytest.mark.parametrize("name", ["common.sh", "setup", "install", "check", "lint", "site", "dist"])
def test_scripts_avoid_what_bash_3_and_macos_lack(name: str) -> None:
    assert not NEWER_THAN_MACOS.search((project.ROOT / "scripts" / name).read_text())
