"""Run the health probes of a server's members from a program on that server, as `holdfast status` does."""

from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from importlib import import_module
from typing import Any

from holdfast.host import commands
from holdfast.model.probes import RETRY_TIMEOUT_FACTOR, Output, Probe, Reading, merge_readings, reading_of


def probe_from_settings(settings: Mapping[str, Any]) -> Probe:
    """Rebuild a probe from the settings that `model/programs.py` wrote."""
    read_output = partial(getattr(import_module(settings["module"]), settings["read"]), **settings["options"])
    return Probe(
        settings["probe"], tuple(settings["argv"]), read_output, tuple(settings["units"]), settings["timeout_s"]
    )


def execute_probe(probe: Probe, timeout_factor: int = 1, *, scale_timeout: bool = False) -> Output:
    """Run a probe, with its timeout multiplied by ``timeout_factor``. See `commands.run` for ``scale_timeout``."""
    # Use a separate process group, so that the timeout also kills the probe's background processes.
    result = commands.run(
        probe.argv, probe.timeout_s * timeout_factor, scale_timeout=scale_timeout, process_group=0
    ).as_text()
    return Output(result.exit_code) if result.timed_out else Output(result.exit_code, result.stdout, result.stderr)


def execute_probes(probes: Sequence[Probe], *, scale_timeout: bool = False) -> list[Output]:
    """Run probes two at a time, to leave the processors to the clients. A probe that times out is retried once."""
    run_probe = partial(execute_probe, scale_timeout=scale_timeout)
    with ThreadPoolExecutor(2) as pool:
        outputs = list(pool.map(run_probe, probes))
    # Retry all at once, so that the caller gets an answer in time however many probes hang.
    with ThreadPoolExecutor(len(probes) or 1) as pool:
        return list(
            pool.map(
                lambda probe, output: run_probe(probe, RETRY_TIMEOUT_FACTOR) if output.timed_out else output,
                probes,
                outputs,
            )
        )


def collect_readings(probes: Iterable[Mapping[str, Any]], *, scale_timeout: bool = False) -> dict[str, Reading]:
    """Run the probes, and return the worst reading of each member.

    With ``scale_timeout``, the probes get more time on a slow server.
    """
    member_probes = [(settings["member"], probe_from_settings(settings)) for settings in probes]
    by_member: dict[str, list[Reading]] = {}
    outputs = execute_probes([probe for _, probe in member_probes], scale_timeout=scale_timeout)
    for (member, probe), output in zip(member_probes, outputs, strict=True):
        by_member.setdefault(member, []).append(reading_of(probe, output))
    return {member: merge_readings(tuple(results)) for member, results in by_member.items()}
