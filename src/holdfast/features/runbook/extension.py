"""The web console shows the runbook."""

from holdfast.core.contract.parts import RUNBOOK
from holdfast.core.design.design import Design
from holdfast.core.extensions import Extension


def _render_runbook(design: Design) -> dict[str, str]:
    """Return the runbook page, keyed by RUNBOOK, if the cluster has a web console to show it."""
    if not design.spec.of_kind("metrics"):
        return {}
    from holdfast.features.runbook.output import runbook_page

    return {RUNBOOK: runbook_page()}


extension = Extension(local_values=_render_runbook)
