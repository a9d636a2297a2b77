"""A restart, and a step that interrupts, in the turn of one member."""

from dataclasses import replace
from pathlib import Path

from holdfast.core.contract.context import Context
from holdfast.core.contract.parts import Effect, Part, Step
from holdfast.core.contract.probes import APPLY_REMEDY, Output, Probe, Reading, State, command
from tests.support.fake_cluster import Lab
from tests.support.toy_engines import TOYS, spec


def build(context: Context) -> tuple[Part, ...]:
    share, restart = Step("share", ("share",), ("shared",)), Step("restart", ("go",), ("current",), Effect.RESTART)
    return (*TOYS["store"].build(context), share, restart)


def read(output: Output) -> Reading:
    return Reading(State.DEGRADED, reason=output.stdout, remedy=APPLY_REMEDY) if output.stdout else Reading(State.OK)


def probes(_context: Context) -> tuple[Probe, ...]:
    return (Probe("role", command("role"), read),)


def test_a_member_that_waits_for_a_restart_after_its_restart_gets_it_in_the_same_turn(tmp_path: Path) -> None:
    lab = Lab(tmp_path)
    lab.toys = TOYS | {"store": replace(TOYS["store"], build=build, probes=probes)}
    lab.apply()
    lab.told.clear()
    for host, machine in lab.machines.items():
        machine.others -= {"step:share", "step:restart"}
        for step, said in (("step:share", "waits for a restart"), ("step:restart", "")):
            machine.probes_after[step] = {f"store@{host}/role": {"exit_code": 0, "stdout": said, "stderr": ""}}
    lab.apply(spec(size=11))
    assert [text for text in lab.told if text.startswith("changing")] == [f"changing store@{each}" for each in "abc"]
