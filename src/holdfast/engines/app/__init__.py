"""The user's web application under systemd."""

from holdfast.core.contract.component import Component, Diagnostics, Drills, Leading, Membership, Releases, Rules
from holdfast.engines.app import environment, private_files, private_folders, source_check
from holdfast.engines.app.before_release import prepared_releases_query
from holdfast.engines.app.build import build, declare, wrap_command, wrap_host_command
from holdfast.engines.app.check import check
from holdfast.engines.app.faults import faults
from holdfast.engines.app.php import purge_cache_command
from holdfast.engines.app.probes import inspections, log_files, probes
from holdfast.engines.app.readings import INSTANCE_ROLE
from holdfast.engines.app.recipes import recipe
from holdfast.engines.app.refusals import refusals
from holdfast.engines.app.source_check import source_weaknesses
from holdfast.engines.app.spec import AppOptions, app_data_dir, local_volume_folders, settings_files, source_location
from holdfast.engines.app.stale_files import delete_stale_files
from holdfast.engines.app.start_failures import explain_failure, list_sockets_command
from holdfast.engines.app.stores import stores
from holdfast.engines.app.weaknesses import outage, weaknesses
from holdfast.engines.app.workers import find_guard_unit, switch_over

component = Component(
    name="app",
    purpose="your application",
    kind="app",
    default=True,
    allows_several_layers=True,
    options=AppOptions,
    two_sites=True,
    declare=declare,
    build=build,
    probes=probes,
    guard_unit=find_guard_unit,
    empty_cache=delete_stale_files,
    leading=Leading(
        roles=(INSTANCE_ROLE,), switchover=switch_over, applies_to=lambda layer: AppOptions.of(layer).single
    ),
    membership=Membership(
        data_folders=lambda context: (
            app_data_dir(context.layer),
            *local_volume_folders(context.spec, context.layer),
        ),
        stores=stores,
    ),
    rules=Rules(
        check=check,
        check_references=environment.check_references,
        weaknesses=weaknesses,
        new_defaults=lambda spec, layer: (
            *environment.new_defaults(spec, layer),
            *private_folders.new_defaults(spec, layer),
            *private_files.new_defaults(spec, layer),
            *source_check.new_defaults(spec, layer),
        ),
        files=settings_files,
        outage=outage,
    ),
    releases=Releases(
        source=source_location,
        recipe=recipe,
        prepared_query=prepared_releases_query,
        command=wrap_command,
        host_command=wrap_host_command,
        weaknesses=source_weaknesses,
        refusals=refusals,
        purge_cache=purge_cache_command,
    ),
    drills=Drills(faults=faults),
    diagnostics=Diagnostics(
        inspections=inspections,
        log_files=log_files,
        explain_failure=explain_failure,
        failure_evidence=list_sockets_command,
    ),
)
