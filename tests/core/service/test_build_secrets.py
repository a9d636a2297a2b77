"""How a build's secrets reach its commands. The shell is real; `tests/lab/test_build_secrets.py` adds systemd."""

import subprocess
from pathlib import Path

import pytest

from holdfast.common.quoting import systemd_value
from holdfast.core.service import build, image_build

SECRET = "two\nlines \"quoted\" $HOME `id` $(id) \\ 'single' %n"


@pytest.mark.parametrize(
    "sandbox", [build.user_sandbox(70000), image_build.sandbox({"home": "/opt/app", "user_id": 70000}, "/home")]
)
def test_secrets_are_read_only_inside_the_sandbox(sandbox, tmp_path, monkeypatch):
    started = []
    monkeypatch.setattr(build, "run_with_progress", lambda argv, _: started.extend(argv))
    build.run_build_commands(Path("/"), "/", ['printf %s "$TOKEN$LISTEN_FDS"; ! (: <&3)'], {}, sandbox, "test")
    (mention,) = [word for word in started if str(build.SECRETS_FILE) in word]
    assert mention.startswith("--property=OpenFile=")
    inside = started[started.index(sandbox[0]) + len(sandbox) :]
    (tmp_path / "secrets").write_text(f"TOKEN={systemd_value(SECRET)}\n")
    with_descriptor = ("sh", "-c", 'LISTEN_FDS=1 exec "$@" 3<secrets', "systemd", *inside)
    assert subprocess.check_output(with_descriptor, cwd=tmp_path, text=True) == SECRET
    assert subprocess.run(inside, capture_output=True, check=False).returncode == 1
