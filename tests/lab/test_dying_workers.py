"""A worker that exits a few seconds after each start fails the apply, although it runs at most moments."""

import time

import pytest

from tests.support.lab.edges import APP, machines

pytestmark = [pytest.mark.lab, pytest.mark.long]

SPEC = f"""
name: dying
hosts: {{a: 10.90.8.11, b: 10.90.8.12, c: 10.90.8.13}}
layers:
  app: {APP}
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with machines(tmp_path_factory.mktemp("dying"), SPEC) as cluster:
        yield cluster


def give_worker(site, life_s, single):
    worker = f"""{{command: "sh -c 'sleep {life_s}; echo no queue; exit 1'", single: {single}}}"""
    site.file.write_text(SPEC.replace("{source:", f"{{workers: {{mail: {worker}}}, source:"))


@pytest.mark.parametrize("single", ["false", "true"])
def test_an_apply_fails_until_the_worker_keeps_running(site, measured, single):
    give_worker(site, 4, single)
    for _ in range(2):
        error = site.holdfast("apply", "-y", "--timeout", "20", expect=1).stderr
        assert "app-worker-mail.service" in error.rpartition("waiting for")[2]
        assert "no queue" in error
    give_worker(site, 9999, single)
    started_s = time.monotonic()
    print(site.holdfast("apply", "-y").stderr)
    measured("an apply with a sound worker (s)", time.monotonic() - started_s)
