"""Backups, logs and metrics stay on their hosts until the cluster file moves them."""

from collections.abc import Mapping
from itertools import pairwise
from typing import Any

import pytest

from holdfast.config.vault_values import with_vault
from holdfast.core.design.design import Design, make_design
from holdfast.core.design.layout import layout_of
from holdfast.core.host_changes.phases import plan_phases
from holdfast.host import records
from tests.support.cluster_files import build_design
from tests.support.transitions import design

LAYERS = "database: {}, backup: {}, logs: {}, metrics: {}"
COMPONENTS = ("pgbackrest", "prometheus", "victorialogs")


def after(running: Design, wanted: Design) -> Design:
    """Return the design of an edited file, in the folder of a running cluster."""
    state: Mapping[str, Any] = {"layout.json": records.dump(layout_of(running))}
    return make_design(with_vault(wanted.spec, lambda name: state.get(name, {})))


def keepers(made: Design) -> set[str]:
    return {"".join(layout_of(made).archives[component]) for component in COMPONENTS}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [("abc", "abcd", "bc"), ("cde", "abcde", "de"), ("a", "abc", "ab"), ("abc", "acde", "cd"), ("abc", "def", "ef")],
)
def test_only_a_history_whose_host_leaves_is_moved(old: str, new: str, expected: str) -> None:
    moved = after(design(old, LAYERS), design(new, LAYERS))
    assert keepers(moved) == {expected}
    assert after(moved, design(new, LAYERS)).digest == moved.digest


@pytest.mark.parametrize("layers", [LAYERS, "database: {}, logs: {}, metrics: {}"])
def test_a_cluster_that_grows_step_by_step_copies_no_history(layers: str) -> None:
    steps = [design("abc", layers)]
    for hosts in ("abcd", "abcde"):
        steps.append(after(steps[-1], design(hosts, layers)))
    for before, grown in pairwise(steps):
        assert not any(phase.transfers for phase in plan_phases(layout_of(before), grown, frozenset()))


def test_the_layout_changes_nothing_in_an_unchanged_cluster() -> None:
    running = design("abcd", LAYERS)
    assert after(running, running).spec.layers == running.spec.layers


def test_a_renamed_host_keeps_its_history() -> None:
    assert keepers(after(design("abc", LAYERS), design("aBcd", LAYERS))) == {"cnew-b"}


def test_the_file_moves_a_history() -> None:
    named = "database: {}, backup: {to: [{hosts: [a, d]}]}, logs: {hosts: [a, d]}, metrics: {hosts: [a, d]}"
    moved = after(design("abc", LAYERS), design("abcd", named))
    assert keepers(moved) == keepers(after(moved, design("abcd", LAYERS))) == {"ad"}


def test_backups_leave_a_host_that_becomes_a_web_server() -> None:
    layers = "app: {source: x, command: x}, backup: {}, database: {hosts: [%s]}"
    moved = after(design("abc", layers % "a, b, c"), design("abcd", layers % "a, b, d"))
    assert layout_of(moved).archives["pgbackrest"] == ("b", "d")


@pytest.mark.slow
def test_each_site_keeps_its_own_hosts() -> None:
    def sites(east: str, west: str) -> Design:
        hosts = [
            f"{name}: {{address: 10.{number}.0.{ord(name)}, site: {site}}}"
            for number, site, names in ((1, "east", east), (2, "west", west))
            for name in names
        ]
        text = "name: x\nsites: {east: {}, west: {standby: true}}\n"
        return build_design(f"{text}hosts: {{{', '.join(hosts)}}}\nlayers: {{{LAYERS}}}\n")

    running = sites("abc", "mno")
    old, new = layout_of(running), layout_of(after(running, sites("abcd", "mnop")))
    assert (new.archives, new.standby_archives) == (old.archives, old.standby_archives)
