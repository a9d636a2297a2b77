"""Work that grows with the data goes on while it makes progress, and fails when it only waits."""

import os
import sys
from collections.abc import Iterable
from pathlib import Path

import pytest

from holdfast.common.progress import COPY_STALL_S, GateClock, Progress
from holdfast.core.contract.probes import Output, State
from holdfast.engines.cache.valkey.readings import read_server
from holdfast.engines.database.postgres.readings import read_postgres
from holdfast.features.patch.engine.service.gate import MemberHealth
from holdfast.host import activity, commands, records
from holdfast.host.activity import Stall
from holdfast.host.errors import TimedOutError

MB = 1_000_000
STALL = Stall(0.6)
# Each runs for more than twice the limit.
WORKERS = {
    "writes": "for _ in range(15): os.write(null, bytes(100_000)); time.sleep(0.1)",
    "round trips": "for _ in range(750): time.sleep(0.002)",
}


def python(code: str) -> tuple[str, ...]:
    return (sys.executable, "-ISc", f"import os, time\nnull = os.open(os.devnull, os.O_WRONLY)\n{code}")


@pytest.mark.parametrize("code", WORKERS.values(), ids=WORKERS)
@pytest.mark.slow
def test_a_command_outlives_its_limit_while_its_child_works(code: str) -> None:
    result = commands.run(("sh", "-c", '"$@"; echo done', "sh", *python(code)), STALL)
    assert (result.exit_code, result.stdout) == (0, "done\n")


@pytest.mark.parametrize("script", ["sleep 20", "for _ in $(seq 80); do echo waiting; sleep 0.25; done"])
def test_a_command_that_hangs_or_polls_is_killed(script: str) -> None:
    result = commands.run(("sh", "-c", script), STALL)
    assert result.timed_out
    assert "made no progress for 0.6 s" in result.failure


@pytest.mark.slow
def test_a_stall_after_work_ends_a_started_command() -> None:
    argv = python("os.write(null, bytes(10**7)); time.sleep(20)")
    with pytest.raises(TimedOutError, match="no progress"), commands.spawn(argv, STALL) as process:
        process.wait()


def test_a_slow_reader_gets_all_of_its_input() -> None:
    argv = python("time.sleep(0.8); print(len(open(0, 'rb').read()))")
    assert commands.output(argv, Stall(1.4), stdin_data=bytes(MB)) == f"{MB}\n"


@pytest.mark.slow
def test_the_work_of_a_unit_counts_for_the_command_that_waits_for_it(monkeypatch: pytest.MonkeyPatch) -> None:
    with commands.spawn(python(WORKERS["writes"]), 20) as worker:
        monkeypatch.setattr(activity, "unit_processes", lambda _units: [worker.pid])
        assert commands.run(("sleep", "1.3"), Stall(0.6, "cache.service")).ok


def test_processes_are_found_by_their_unit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for pid, group in enumerate(("patroni.service", "patroni.service/child", "patroni-guard.service"), 1):
        (tmp_path / str(pid)).mkdir()
        (tmp_path / str(pid) / "cgroup").write_text(f"0::/system.slice/{group}\n")
    monkeypatch.setattr(activity, "PROC", tmp_path)
    assert sorted(activity.unit_processes(["patroni"])) == [1, 2]


def test_processor_time_is_counted() -> None:
    assert activity.measure_activity([os.getpid()]).processor_s == pytest.approx(sum(os.times()[:4]), abs=0.1)


def failure_time_s(samples: Iterable[Progress], is_copying: bool = False) -> float | None:
    """Return when a gate of 180 s gives up on samples that are 10 s apart."""
    gate_clock = GateClock(180, 0)
    for number, progress in enumerate(samples):
        gate_clock.update([("member", progress)], is_copying, 10 * number)
        if gate_clock.has_timed_out:
            return 10 * number
    return None


def test_a_gate_counts_from_the_last_progress() -> None:
    assert failure_time_s(Progress(50 * MB * step) for step in range(1000)) is None
    assert failure_time_s(Progress(50 * MB * min(step, 30)) for step in range(1000)) == 300 + 190
    assert failure_time_s(Progress(remaining=min(300 * step, 2000 - step)) for step in range(1000)) is None


def test_a_trickle_a_crash_loop_and_a_flicker_are_no_progress() -> None:
    assert failure_time_s(Progress(MB // 10 * step) for step in range(1000)) == 190
    assert failure_time_s(Progress(50 * MB * (step % 3)) for step in range(1000))
    assert failure_time_s(Progress(remaining=5 + step % 2) for step in range(1000))


def test_a_replica_that_falls_further_behind_makes_no_progress() -> None:
    assert failure_time_s(Progress(50 * MB * step, MB * (100 + step)) for step in range(1000)) == 190
    assert failure_time_s(Progress(50 * MB * step, MB * (100 + step + step % 2 * 9)) for step in range(1000)) == 190


def test_a_second_phase_has_its_own_remainder() -> None:
    phase = [Progress(50 * MB * step, 50 * MB * (100 - step)) for step in range(100)]
    assert failure_time_s(phase * 2) is None


def test_a_queue_of_files_may_grow_or_move_within_its_bounds() -> None:
    assert failure_time_s(Progress(0, 30 * step, "files") for step in range(1000)) is None
    assert failure_time_s(Progress(0, 30 * (step % 50), "files") for step in range(1000)) is None
    assert failure_time_s(Progress(0, 500 + step % 5, "files") for step in range(1000))


@pytest.mark.parametrize("stuck_uploads_per_s", [0, 1])
def test_uploads_do_not_keep_a_stuck_heal_going(stuck_uploads_per_s: int) -> None:
    samples = (Progress(50 * MB * step, 3 + 10 * step * stuck_uploads_per_s, "files") for step in range(1000))
    assert failure_time_s(samples, is_copying=True) == COPY_STALL_S + 10


def test_a_full_copy_may_pause_for_longer_but_not_for_ever() -> None:
    assert failure_time_s([Progress(MB)] * 1000, is_copying=True) == COPY_STALL_S + 10


def test_a_gate_shows_rate_and_remaining_time() -> None:
    gate_clock = GateClock(180, 0)
    for now_s in (0, 10):
        gate_clock.update([("member", Progress(20 * MB * now_s, 3100 * MB - 10 * MB * now_s))], False, now_s)
    assert gate_clock.describe(["member"]) == "20 MB/s, 3.0 GB and about 5 min left  0 s / 180 s"


def test_postgres_reports_progress_only_while_it_recovers_or_is_far_behind() -> None:
    def progress(state: str, lag_bytes: int) -> Progress | None:
        own = {"state": state, "role": "replica", "patroni": {"name": "b"}, "xlog": {"replayed_location": 7}}
        cluster = {"members": [{"name": "b", "lag": lag_bytes}]}
        return read_postgres({"status": own, "cluster": cluster, "details": {}}).gate_progress

    assert progress("starting", 0) == Progress()
    assert progress("running", 900 * MB) == Progress(7, 900 * MB)
    assert progress("running", MB) is None


def test_a_cache_that_loads_is_starting() -> None:
    reading = read_server(Output(0, "role:master\nloading:1\nloading_total_bytes:900\nloading_loaded_bytes:200\n"))
    assert (reading.state, reading.role, reading.gate_progress) == (State.STARTING, "primary", Progress(200, 700))


def test_progress_travels_between_patchers() -> None:
    member = MemberHealth("gluster", "a", True, "starting", progress=Progress(5, 3, "files"))
    assert records.parse(MemberHealth, records.to_json(member)) == member
