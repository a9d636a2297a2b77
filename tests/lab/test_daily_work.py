"""A developer's day: shells and database clients at a real terminal, piped scripts, a .env file, a rollback."""

import shutil
import signal
import subprocess

import pytest

from holdfast.features.run.session import SILENCE_LIMIT_S
from tests.support.lab.cluster import IGNORED, own_cluster
from tests.support.lab.edges import seconds_until
from tests.support.project import ROOT
from tests.support.terminal import terminal

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

# Host b has no database and no cache, so it needs their clients.
SPEC = """\
name: daily
hosts: {a: 10.149.9.11, b: 10.149.9.12}
layers:
  edge: {hosts: [a]}
  dcs: {hosts: [a]}
  database: {hosts: [a]}
  maria: {kind: database, engine: galera, hosts: [a]}
  cache: {hosts: [a]}
  backup: false
  app: {hosts: [b], source: site, command: gunicorn wsgi, secrets: [SECRET_KEY], domains: [app.test],
        before_release: python manage.py migrate, database: database, packages: [busybox-static]}
  box: {kind: app, hosts: [b], source: box, image: Containerfile, domains: [box.test], health: /Containerfile,
        database: maria}
"""
CONTAINERFILE = """\
FROM scratch
COPY busybox Containerfile /bin/
RUN ["/bin/busybox", "--install", "-s", "/bin"]
CMD ["sh", "-c", "exec httpd -f -p $PORT -h /bin"]
"""
APPS = pytest.mark.parametrize("app", ["app", "box"])


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    def write_source(folder):
        shutil.copytree(ROOT / "examples/django/site", folder / "site", ignore=IGNORED, dirs_exist_ok=True)
        (folder / "box").mkdir(exist_ok=True)
        (folder / "box/Containerfile").write_text(CONTAINERFILE)

    with own_cluster(tmp_path_factory, "daily", SPEC, write_source=write_source) as made:
        busybox = made.folder / "box/busybox"
        busybox.write_bytes(subprocess.check_output(made.lab.shell_argv("b", ("cat", "/bin/busybox"))))
        busybox.chmod(0o755)
        made.holdfast("apply", "-y", timeout_s=900)
        yield made


def processes(cluster):
    return cluster.inside("b", "ps", "-eo", "args")


def test_the_django_shell_has_a_terminal(cluster):
    with terminal(cluster.argv("app", "run", "--app", "app", "--", "python", "manage.py", "shell")) as shell:
        shell.expect(">>> ")
        shell.type("import os, time; print('typed-word', os.get_terminal_size().columns * 2)\r")
        shell.expect("typed-word 160")
        shell.resize(40, 111)
        shell.type("time.sleep(1); print('width', os.get_terminal_size().columns)\r")
        shell.expect("width 111")
        shell.type("print('asleep', 6 * 7); time.sleep(600)\r")
        shell.expect("asleep 42")
        shell.type("\x03")
        shell.expect("KeyboardInterrupt")
        shell.expect(">>> ")
        shell.type("raise SystemExit(7)\r")
        assert (shell.wait(), shell.is_raw()) == (7, False)
    last = cluster.data("show", "history")["runs"][-1]
    assert (last["command"], last["result"]) == ("app run --app app python", "failed: exit code 7")


@APPS
def test_a_shell_is_confined_and_leaves_no_trace_of_what_was_typed(cluster, app):
    with terminal(cluster.argv("app", "shell", "--app", app)) as shell:
        shell.expect("[$#] ")
        shell.resize(40, 111)
        shell.type("echo typed-word; grep NoNewPrivs /proc/self/status; sleep 1; stty size; sleep 600\r")
        shell.expect(r"NoNewPrivs:\s+1")
        shell.expect("40 111")
        seconds_until(lambda: "sleep 600" in processes(cluster), 20)
        shell.type("\x03")
        shell.expect("[$#] ")
        shell.type("exit 5\r")
        assert shell.wait() == 5
    assert "typed-word" not in cluster.inside("b", "journalctl", "--no-pager", "--all")
    assert not any(b"typed-word" in path.read_bytes() for path in cluster.folder.glob(".holdfast/runs/*/*"))


@APPS
def test_a_piped_script_runs(cluster, app):
    done = cluster.holdfast(
        "app", "run", "--app", app, "--", "sh", stdin="printf out; echo err >&2; exit 3", expect=3
    )
    assert (done.stdout, "err" in done.stderr) == ("out", True)


@pytest.mark.parametrize(("app", "prompt", "leave"), [("app", "app=> ", "\\q\r"), ("box", r"\]> ", "exit\r")])
def test_the_client_of_the_database_opens(cluster, app, prompt, leave):
    with terminal(cluster.argv("app", "db", "--app", app)) as client:
        client.expect(prompt)
        client.type("SELECT 6 * 7 * 101;\r")
        client.expect("4242")
        cluster.refuse_secrets(processes(cluster), "ps")
        client.type(leave)
        assert client.wait() == 0
    done = cluster.holdfast("app", "db", "--app", app, stdin="SELECT nothing;\nSELECT 6 * 7 * 101;\n", expect=None)
    assert (done.returncode != 0, "4242" in done.stdout) == (True, False)
    assert "PONG" in cluster.holdfast("app", "db", "--app", app, "--cache", "cache", "--", "ping").stdout


@pytest.mark.parametrize(
    ("app", "loss"), [("app", signal.SIGKILL), ("box", signal.SIGKILL), ("app", signal.SIGSTOP)], ids=str
)
def test_a_lost_connection_leaves_nothing_running(cluster, app, loss):
    """A stopped process keeps its connection open and says nothing, as a laptop does that was closed."""
    with terminal(cluster.argv("app", "shell", "--app", app)) as shell:
        shell.expect("[$#] ")
        shell.type("setsid sleep 7001 & sleep 7002\r")
        seconds_until(lambda: "sleep 7002" in processes(cluster), 20)
        shell.process.send_signal(loss)
        seconds_until(lambda: "sleep 700" not in processes(cluster), SILENCE_LIMIT_S + 30)
    seconds_until(lambda: not cluster.inside("b", "find", "/run", "-maxdepth", "1", "-name", "holdfast-session*"), 20)


@pytest.mark.parametrize(("app", "program"), [("app", "[g]unicorn wsgi"), ("box", "^httpd")])
def test_a_dotenv_file_goes_live_with_one_command(cluster, app, program):
    text = "\ufeffexport low=1\r\nLOW=2\r\nEMPTY=\r\nTEXT='a\r\n$b'\r\nDATABASE_URL=postgres://old.example.org/db\r\n"
    done = cluster.holdfast("secret", "import", "--app", app, "--apply", "-y", stdin=text)
    assert "adds low" in done.stdout
    pid = cluster.inside("b", "pgrep", "--newest", "--full", program).strip()
    variables = cluster.inside("b", "cat", f"/proc/{pid}/environ").split("\0")
    assert {"low=1", "LOW=2", "EMPTY=", "TEXT=a\n$b"} <= set(variables)
    assert not any("old.example.org" in variable for variable in variables)
    assert cluster.data("plan")["changes"] == []


def test_a_rollback_skips_a_release(cluster):
    for mark in ("second", "third"):
        (cluster.folder / "site/mark.txt").write_text(mark)
        assert "app: release " in cluster.holdfast("release", "--app", "app", "-y").stdout
    first, *_ = cluster.data("release", "list", "--app", "app")["releases"]
    cluster.holdfast("release", "rollback", first["release"][:12], "--app", "app", "-y")
    assert "mark.txt" not in cluster.holdfast("app", "run", "--app", "app", "--", "ls").stdout
    rows = cluster.data("release", "list", "--app", "app")["releases"]
    assert [row["outcome"] for row in rows] == ["released"] * 3 + ["restored by a rollback"]
    assert (rows[-1]["release"], rows[-1]["state"]) == (first["release"], "live")
