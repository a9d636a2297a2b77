"""The faults of each typical layout."""

from functools import cache

from holdfast.core.contract.hooks.faults import Fault
from holdfast.core.design.design import Design
from holdfast.testing.drills.faults.catalogue import faults_of
from tests.support.cluster_files import build_design
from tests.support.layouts import LAYOUTS


def design(layout: str) -> Design:
    return build_design(LAYOUTS[layout])


@cache
def faults(layout: str = "three") -> dict[str, Fault]:
    return {fault.name: fault for fault in faults_of(design(layout))}
