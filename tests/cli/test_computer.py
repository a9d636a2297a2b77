"""Commands work in any locale, name the file on a full disk, and stay quick with a large file."""

import errno
import json
import os
import resource
import shutil
import subprocess
import sys

import pytest

from holdfast.host import files
from tests.support.cluster_files import cluster_file

pytestmark = pytest.mark.slow

GREETING = "grüß →"
NO_HELP = {"PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}


def holdfast(folder, *words, environment=(), stdin=b"", code=0):
    argv, environment = [sys.executable, "-m", "holdfast", *words], os.environ | dict(environment)
    done = subprocess.run(argv, cwd=folder, env=environment, input=stdin, capture_output=True, timeout=600)
    assert (done.returncode, b"Traceback" in done.stderr) == (code, False), done.stderr
    return done


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "café").mkdir()
    (tmp_path / "café/größe.py").write_text("pass\n")
    app = f"app: {{source: café, command: x, environment: {{GREETING: {GREETING}}}}}"
    (tmp_path / "cluster.yaml").write_text(cluster_file(f"edge: {{}}, {app}"))
    return tmp_path


@pytest.fixture(params=["ascii", "latin-1"])
def locale(request, tmp_path_factory):
    """The encoding of a locale, and its environment variables."""
    if request.param == "ascii":
        return "ascii", NO_HELP | {"LC_ALL": "C"}
    locales = tmp_path_factory.mktemp("locales")
    argv = ("localedef", "-i", "de_DE", "-f", "ISO-8859-1", locales / "de_DE")
    if not shutil.which("localedef") or subprocess.run(argv, capture_output=True).returncode:
        pytest.skip("needs the package locales")
    return "latin-1", NO_HELP | {"LC_ALL": "de_DE", "LOCPATH": str(locales)}


def test_files_are_utf8_and_output_fits_the_terminal(folder, locale):
    encoding, environment = locale
    done = holdfast(
        folder, "show", "config", "tür".encode(encoding.replace("ascii", "utf-8")), environment=environment
    )
    assert "tür".encode(encoding, "replace") in done.stderr
    assert any(GREETING.encode() in path.read_bytes() for path in (folder / "tür").rglob("app.env"))
    digests = (
        json.loads(holdfast(folder, "check", "-o", "json", environment=each).stdout) for each in (environment, {})
    )
    assert len({result["digest"] for result in digests}) == 1
    holdfast(folder, "secret", "set", "KEY", environment=environment, stdin=GREETING.encode())
    assert GREETING in json.loads((folder / ".holdfast/vault.json").read_bytes()).values()
    assert b"Usage" in holdfast(folder, "--help", environment=environment).stdout


def test_input_that_is_not_utf8_is_refused(folder):
    assert b"not valid UTF-8" in holdfast(folder, "secret", "set", "KEY", stdin=b"gr\xfc\xdf", code=1).stderr
    assert b"KEY" not in holdfast(folder, "secret", "list").stdout


def test_a_full_disk_is_reported_with_the_file(folder):
    assert b"/dev/full: no space left" in holdfast(folder, "show", "topology", "--svg", "/dev/full", code=1).stderr


def test_errors_of_a_durable_write_name_the_file_and_not_its_draft(tmp_path):
    target = tmp_path / "vault.json"
    with pytest.raises(OSError) as full, files.replacing(target):
        raise OSError(errno.ENOSPC, "No space left on device")
    target.mkdir()
    with pytest.raises(IsADirectoryError) as in_the_way:
        files.replace(target, "{}")
    with pytest.raises(FileNotFoundError) as missing:
        files.open_for_reading(target / "gone")
    assert [error.value.filename for error in (full, in_the_way, missing)] == [str(target)] * 2 + [f"{target}/gone"]


def processor_seconds(folder, *words):
    before_s = resource.getrusage(resource.RUSAGE_CHILDREN).ru_utime
    holdfast(folder, *words)
    return resource.getrusage(resource.RUSAGE_CHILDREN).ru_utime - before_s


def test_the_failures_of_30_hosts_and_30_applications_take_seconds(folder):
    hosts = ", ".join(f"h{number}: 10.5.0.{number}" for number in range(1, 31))
    apps = ", ".join(f"w{n}: {{kind: app, source: café, command: x, domains: [w{n}.example.org]}}" for n in range(30))
    layers = f"edge: {{vip: 10.5.0.100}}, database: {{hosts: [h1, h2, h3]}}, {apps}"
    (folder / "cluster.yaml").write_text(f"name: big\nhosts: {{{hosts}}}\nlayers: {{{layers}}}\n")
    assert processor_seconds(folder, "check", "--failures") < 30


def test_300_services_are_translated_in_seconds(tmp_path):
    services = {
        f"s{n}": {"image": f"me/s{n}:1", "ports": [f"{10000 + n}:80"], "environment": {"URL": f"http://x{n}:80"}}
        for n in range(300)
    }
    (tmp_path / "compose.yaml").write_text(json.dumps({"services": services}))
    assert processor_seconds(tmp_path, "init", "--compose", "compose.yaml") < 40
