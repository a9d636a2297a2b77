"""Running work is finished or its end is reported, a crash stays with its process, and PHP drops nothing in silence.

All applications share one cluster. The tests build on each other.
"""

import json
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from holdfast.engines.app.spec import port_of
from holdfast.testing.lab.processes import find_running_machines
from tests.support.lab.cluster import own_cluster
from tests.support.lab.edges import seconds_until

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

SPEC = """\
name: running
hosts: {a: 10.149.7.11, b: 10.149.7.12}
layers:
  edge: {hosts: [a]}
  dcs: {hosts: [a]}
  cache: {hosts: [a]}
  app:
    hosts: [a]
    source: released
    command: python3 web.py
    domains: [app.test]
    packages: [busybox-static]
    workers:
      invoices: {command: sh work.sh invoices 14}
      wrapped: {command: "sh -c 'sh work.sh wrapped 2; echo the shell stays'"}
      stubborn: {command: sh work.sh stubborn 999, stop_within: 3s}
      once: {command: sleep 1d, single: true}
      talker: {command: python3 talk.py}
  jobs:
    kind: app
    hosts: [a]
    source: running/plain
    command: python3 web.py
    environment: {WAITS_FOR_STREAMS: 1}
    domains: [jobs.test]
    scratch: [.]
    schedule:
      tasks: {command: sh background.sh tasks 25, at: "*:*:0/10", stop_within: 1s}
      slow: {command: sleep 25, at: "*:*:0/20", stop_within: 1s}
      billing: {command: "true", at: "02:30 Europe/Berlin"}
  site: {kind: app, hosts: [a], source: running/site, php: ., domains: [site.test]}
  solo: {kind: app, port: 8050, single: true, source: running/plain, command: python3 web.py, domains: [solo.test],
         workers: {mail: {command: sh work.sh mail 12}, stubborn: {command: sh work.sh never 999, stop_within: 2s}}}
  box: {kind: app, hosts: [a], source: running/box, image: Containerfile, domains: [box.test], health: /work.sh,
        before_release: sh background.sh migration 2, scratch: [.],
        workers: {wrapped: {command: "sh -c 'sh work.sh wrapped 3; echo the shell stays'"}},
        schedule: {tasks: {command: sh background.sh tasks 25, at: "*:*:0/20", stop_within: 1s}}}
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    def copy_source(folder):
        shutil.copytree(folder / "running/plain", folder / "released", dirs_exist_ok=True)

    with own_cluster(tmp_path_factory, "running", SPEC, "running", write_source=copy_source) as made:
        box = made.folder / "running/box"
        (box / "busybox").write_bytes(subprocess.check_output(made.lab.shell_argv("a", ("cat", "/bin/busybox"))))
        shutil.copymode("/bin/sh", box / "busybox")
        for script in (made.folder / "running/plain").glob("*.sh"):
            shutil.copy(script, box)
        try:
            made.holdfast("apply", "-y", timeout_s=400)
            yield made
        finally:
            print(made.inside("a", "journalctl", "--unit=app*", "--lines=400", "--output=short", check=False))


def ask(cluster, app, path, *options, stdin=""):
    """Return the body and the status of a request through the edge."""
    where = ("--resolve", f"{app}.test:443:10.149.7.11", f"https://{app}.test{path}")
    argv = ("curl", "-sk", "--noproxy", "*", "--max-time", "70", "--write-out", " %{http_code}", *where, *options)
    return subprocess.run(argv, input=stdin, capture_output=True, text=True, check=False).stdout


def in_background(function, *arguments):
    pool = ThreadPoolExecutor()
    future = pool.submit(function, *arguments)
    pool.shutdown(wait=False)
    return future


def read(cluster, path, host="a"):
    return cluster.inside(host, "sh", "-c", f"cat {path} && echo exists", check=False)


def main_pids(cluster, *units):
    return cluster.inside("a", "systemctl", "show", "--property=MainPID", "--value", *units).split()


def warnings(cluster, app):
    members = [member for member in cluster.status()["members"] if member["component"] == app]
    return {code: text for member in members for code, text in member["warnings"].items()}


def restart(cluster, app):
    done = cluster.holdfast("app", "restart", "--app", app, "-y")
    print(done.stdout, done.stderr)
    return done.stdout + done.stderr


def test_a_large_form_arrives_whole_or_is_refused(cluster):
    def post(body):
        return ask(cluster, "site", "/?do=count", "--data-binary", "@-", stdin=body)

    def upload(count):
        return ask(cluster, "site", "/?do=count", *["-F", "file[]=x;filename=x"] * count)

    assert post("&".join(["item[]=x"] * 1500)) == "1500 200"
    assert post("&".join(["item[]=x"] * 10500)).endswith(" 413")
    assert post("item" + "[a]" * 70 + "=x").endswith(" 413")
    assert upload(150) == "150 200"
    assert upload(1001).endswith(" 413")


@pytest.mark.parametrize("app", ["jobs", "box"])
def test_background_tasks_of_a_job_finish_and_hold_up_no_run(cluster, app):
    seconds_until(lambda: read(cluster, f"/var/lib/app-{app}/tasks").count("ended") >= 2)
    assert "began\nbegan" in read(cluster, f"/var/lib/app-{app}/tasks")
    assert "tasks" not in warnings(cluster, app).get("JOB_OVERRAN", "")


def test_a_run_that_is_left_out_is_reported(cluster):
    assert "job slow was still running" in warnings(cluster, "jobs")["JOB_OVERRAN"]


def test_the_servers_know_the_days_on_which_the_clocks_change(cluster):
    ask_host = (
        "import sys, datetime as d; sys.path.insert(0, sys.argv[1]);"
        "from holdfast.engines.app.service.calendars import next_due;"
        "print(next_due('02:30 Europe/Berlin', d.datetime(2027, 3, 27, 12, tzinfo=d.UTC)))"
    )
    find = "find /usr/local/lib/holdfast/ -path '*/app/service/calendars.py'"
    root = cluster.inside("a", "sh", "-c", find).partition("/holdfast/engines/")[0]
    assert cluster.inside("a", "python3", "-Bc", ask_host, root) == "2027-03-28 01:00:00+00:00\n"


def test_commands_last_until_their_last_process_ends(cluster):
    assert "ended" in read(cluster, "/var/lib/app-box/migration")
    for app, folder in (("app", "app"), ("box", "app-box")):
        done = cluster.holdfast(
            "app", "run", "--app", app, "--", "sh", "-c", "sh background.sh run 3; exit 7", expect=7
        )
        assert "waiting for its background processes" in done.stderr
        assert "ended" in read(cluster, f"/var/lib/{folder}/run")


def test_a_crash_restarts_no_neighbour(cluster):
    neighbours = ("app-worker-invoices", "app-worker-once", "app-single")
    before, url = main_pids(cluster, *neighbours), "http://10.149.7.11:8000"
    for _ in range(10):
        cluster.inside("a", "busybox", "wget", "-q", f"{url}/crash", check=False)
        fetch = ("busybox", "wget", "-qO-", url)
        assert seconds_until(lambda: cluster.inside("a", *fetch, check=False) == "ok") < 6  # noqa: B023
    assert main_pids(cluster, *neighbours) == before


def test_a_start_that_cannot_be_prepared_fails_at_once_and_is_retried(cluster):
    drop_in = "/run/systemd/system/app-site.service.d"
    script = f"""
    mkdir -p {drop_in}; printf '[Service]\\nExecStartPre=/bin/false\\n' > {drop_in}/fail.conf
    systemctl daemon-reload; timeout 20 systemctl restart app-site; echo $?
    rm -r {drop_in}; systemctl daemon-reload
    """
    assert cluster.inside("a", "sh", "-c", script) == "1\n"
    seconds_until(lambda: ask(cluster, "site", "/") == "ok 200", 20)
    time.sleep(3)


def test_php_and_its_web_server_are_restarted_alone(cluster):
    (script,) = main_pids(cluster, "app-site")

    def find(name):
        return cluster.inside("a", "pgrep", "--parent", script, name, check=False).strip()

    for crashing, other in (("php-fpm", "apache2"), ("apache2", "php-fpm")):
        before = find(other)
        cluster.inside("a", "kill", "-KILL", find(crashing))
        time.sleep(4)
        seconds_until(lambda: ask(cluster, "site", "/") == "ok 200", 15)
        assert find(other) == before != ""


def test_programs_get_an_ordinary_environment(cluster):
    lines = cluster.inside("a", "journalctl", "--unit=app-worker-talker", "--output=cat").splitlines()
    which, path, quoted = json.loads(ask(cluster, "site", "/?do=environment").removesuffix(" 200"))
    found = {"print": "42" in lines, "charmap": "UTF-8" in lines, "PATH": bool(which and path), "quoted": quoted}
    assert found == {"print": True, "charmap": True, "PATH": True, "quoted": "'é'"}


def test_work_after_the_response_holds_up_no_page_and_survives_a_restart(cluster):
    ask(cluster, "site", "/?do=later")
    for _ in range(10):
        assert ask(cluster, "site", "/", "--max-time", "2") == "ok 200"
    cluster.inside("a", "systemctl", "restart", "app-site")
    assert read(cluster, "/var/lib/app-site/later")


def test_a_release_lets_work_finish_and_names_what_it_kills(cluster):
    (cluster.folder / "released/version").write_text("2")
    with cluster.running("release", "--app", "app", "-y") as release:
        seconds_until(
            lambda: "stop" in cluster.inside("a", "systemctl", "status", "app-worker-invoices", check=False)
        )
        request = in_background(ask, cluster, "app", "/slow/25", "-d", "")
        output = release.communicate(timeout=200)[1]
    print(output)
    assert (release.returncode, request.result()) == (0, "ok 200")
    assert read(cluster, "/var/lib/app/invoices /var/lib/app/wrapped")
    assert "app-worker-stubborn.service was killed 3 s after SIGTERM; `stop_within`" in output
    assert output.count("was killed") == 1
    assert "WORK_KILLED" not in warnings(cluster, "app")


def test_an_idle_stream_does_not_hold_up_a_restart_and_status_names_stopped_jobs(cluster):
    url = f"http://10.149.7.11:{port_of(cluster.design.spec.layers['jobs'])}/stream"
    stream = in_background(lambda: cluster.inside("a", "busybox", "wget", "-qO-", url, check=False))
    time.sleep(2)
    started_s = time.monotonic()
    cluster.inside("a", "systemctl", "restart", "app-jobs", timeout_s=100)
    assert time.monotonic() - started_s < 25
    assert "hello" in stream.result()
    text = warnings(cluster, "jobs")["WORK_KILLED"]
    assert "background processes of job tasks were stopped" in text, "its command had ended, so it is not run again"
    assert "was killed" not in text


def test_a_worker_behind_a_shell_in_a_container_finishes(cluster):
    assert "was killed" not in restart(cluster, "box")
    assert read(cluster, "/var/lib/app-box/wrapped")


def test_a_single_instance_serves_until_its_worker_has_finished(cluster):
    def find_holder():
        return next(each["host"] for each in cluster.status()["members"] if each["role"] == "instance")

    holder = find_holder()
    with cluster.running("switchover", "--layer", "solo", "-y") as move:
        seconds_until(
            lambda: "stop" in cluster.inside(holder, "systemctl", "status", "app-solo-worker-mail", check=False)
        )
        assert ask(cluster, "solo", "/", "--max-time", "4") == "ok 200"
        request = in_background(ask, cluster, "solo", "/slow/22", "-d", "")
        output = move.communicate(timeout=200)[1]
    print(output)
    assert (move.returncode, request.result()) == (0, "ok 200")
    assert read(cluster, "/var/lib/app-solo/mail", holder)
    assert "app-solo-worker-stubborn.service was killed" in output
    assert find_holder() != holder


def test_workers_finish_before_a_reboot_and_status_names_the_others(cluster):
    cluster.inside("a", "rm", "/var/lib/app/invoices")
    cluster.inside("a", "systemctl", "--no-block", "reboot", check=False)
    # A lab machine goes off where a server reboots.
    seconds_until(lambda: "a" not in find_running_machines(cluster.lab.plan.name), 90)
    cluster.lab.power_on("a")
    seconds_until(lambda: "WORK_KILLED" in warnings(cluster, "app"), 90)
    cluster.healthy()
    assert read(cluster, "/var/lib/app/invoices")
    assert "app-worker-stubborn.service was killed" in warnings(cluster, "app")["WORK_KILLED"]


def test_a_worker_that_puts_itself_into_the_background_is_refused_with_the_reason(cluster):
    cluster.edit("      talker:", "      daemon: {command: setsid --fork sleep 1d}\n      talker:")
    done = cluster.holdfast("release", "--app", "app", "-y", "--timeout", "15", expect=1)
    print(done.stderr)
    assert "foreground" in done.stderr


def test_a_session_lock_ends_with_its_process_and_not_before(cluster, tmp_path):
    def visit(visitor, query=""):
        return ask(
            cluster, "site", f"/?do=session{query}", "-b", tmp_path / visitor, "-c", tmp_path / visitor, "-d", ""
        )

    assert [visit("dead"), visit("slow")] == ["1 200", "1 200"]
    long_page = in_background(visit, "slow", "&sleep=40")
    assert not visit("dead", "&die").endswith("200")
    time.sleep(2)
    waiting_page = in_background(visit, "slow")
    assert visit("dead") == "2 200"
    assert [long_page.result(), waiting_page.result()] == ["2 200", "3 200"]
