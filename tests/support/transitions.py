"""Clusters whose hosts change, and the transition between two of them."""

from functools import cache

from holdfast.core.design.design import Design
from holdfast.core.design.layout import layout_of
from holdfast.core.host_changes.phases import Phase, plan_phases
from tests.support.cluster_files import build_design

DATABASE = "database: {}"


@cache
def design(hosts: str, layers: str = DATABASE) -> Design:
    """Each letter is a host, at an address of its own; a capital is the same machine by another name."""
    named = (f"{each if each.islower() else f'new-{each.lower()}'}: 10.0.0.{ord(each.lower())}" for each in hosts)
    if "backup" not in layers:
        layers += ", backup: false"
    text = f"name: x\nhosts: {{{', '.join(named)}}}\nlayers: {{{layers}}}\n"
    return build_design(text + "promises: {durability: availability}\n")


def way(old: str, new: str, dead: str = "", layers: str = DATABASE) -> tuple[Phase, ...]:
    return plan_phases(layout_of(design(old, layers)), design(new, layers), frozenset(dead))
