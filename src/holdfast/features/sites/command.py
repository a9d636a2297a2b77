"""The ``site switch`` command: make the standby site the active one, which accepts writes."""

from typing import Annotated

import typer

from holdfast.cli.options import FileOption, TimeoutOption, YesOption
from holdfast.cli.terminal import say
from holdfast.common.errors import UsageError
from holdfast.core.apply import gate
from holdfast.core.opening import CLUSTER_FILE, cluster_of, open_design
from holdfast.features.sites.steps import switch_site


def site_switch(
    to: Annotated[str, typer.Argument(help="The site to put in charge.")],
    lost: Annotated[
        str, typer.Option("--lost", help="Name the other site if it is off, to switch without waiting for its data.")
    ] = "",
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: TimeoutOption = gate.SITE_SWITCH_TIMEOUT_S,
) -> None:
    """Put a site in charge. Without --lost, no data is lost. To switch back, use the same command."""
    design = open_design(file)
    site_names = [site.name for site in design.spec.sites]
    if to not in site_names:
        raise UsageError(f"{file} has no site {to}; it has {' and '.join(site_names) or 'no sites'}")
    (other_site,) = set(site_names) - {to}
    if lost not in ("", other_site):
        raise UsageError(f"--lost must name the site that {to} takes over from: --lost {other_site}")
    is_other_site_lost = bool(lost)
    switch_site(cluster_of(file, design, timeout_s), to, is_other_site_lost, yes)
    say(f"{to} is in charge; {other_site} will become the standby as soon as it can. Next: holdfast status")
