"""Write a first cluster file for the project in its folder, and say what was found and assumed."""

import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

from holdfast.cli.page import BLANK, Page, make_line
from holdfast.cli.terminal import say, show
from holdfast.common.errors import KnownError
from holdfast.common.text import join_names
from holdfast.config.errors import SpecError
from holdfast.config.load import cluster_text
from holdfast.config.options.wireguard import is_public
from holdfast.core.opening import open_design
from holdfast.features.init.compose.layer import Options
from holdfast.features.init.compose.steps import complete_layers, format_layers
from holdfast.features.init.new_files import find_obstacle, refuse_foreign_state, write_files
from holdfast.features.init.planning.first_file import (
    LAB_VIP,
    MIN_SERVERS,
    Servers,
    add_stamp,
    first_file,
    is_unedited,
    lab_servers,
)
from holdfast.features.init.project.django import plan_django
from holdfast.features.init.project.dockerfile import plan_dockerfile
from holdfast.features.init.project.folder import Plan, Project, read_project
from holdfast.features.init.project.node import plan_node
from holdfast.features.init.project.php import plan_laravel, plan_php, plan_wordpress
from holdfast.features.init.project.variables import report_local_data
from holdfast.features.init.steps import check_generated_file, cluster_name

COMPOSE_FILES = ("compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml")


class ProjectKind(StrEnum):
    """The kinds of project, in the order in which they are tried.

    Frameworks are tried before Compose, because such a project's Compose file is usually meant for development.
    """

    WORDPRESS = "wordpress"
    LARAVEL = "laravel"
    DJANGO = "django"
    NODE = "node"
    COMPOSE = "compose"
    DOCKERFILE = "dockerfile"
    PHP = "php"


def _has_compose_application(project: Project, _plan: Plan) -> bool:
    """Return whether a Compose file defines the project's application.

    If the project has a Dockerfile that the Compose file does not build, the Compose file is assumed to start only
    supporting services, such as a database.
    """
    text = project.read(find_compose_file(project))
    return bool(text) and ("build:" in text or not project.find("Containerfile|Dockerfile"))


# A planner returns whether the project is of its kind. If so, it may also fill in the plan.
_PLANNERS: Mapping[ProjectKind, Callable[[Project, Plan], bool]] = {
    ProjectKind.WORDPRESS: plan_wordpress,
    ProjectKind.LARAVEL: plan_laravel,
    ProjectKind.DJANGO: plan_django,
    ProjectKind.NODE: plan_node,
    ProjectKind.COMPOSE: _has_compose_application,
    ProjectKind.DOCKERFILE: plan_dockerfile,
    ProjectKind.PHP: plan_php,
}


@dataclass(frozen=True, slots=True)
class Destination:
    """Where a project will run. ``servers`` is None for a lab. ``offsite`` is an off-site destination for backups."""

    servers: Servers | None
    domain: str
    offsite: Options | None

    @property
    def addresses(self) -> tuple[str, ...]:
        """The names under which visitors reach the site, the main one first."""
        if not self.servers:
            return tuple(filter(None, (LAB_VIP, self.domain)))
        addresses = (self.servers.vip, *self.servers.public.values(), *self.servers.hosts.values())
        return (self.domain,) if self.domain else tuple(filter(None, addresses))


def find_compose_file(project: Project) -> str:
    """Return the name of the file that Compose would read, or ""."""
    return next((name for name in COMPOSE_FILES if name in project.names), "")


def recognise_project(file: Path, wanted_kind: ProjectKind | None) -> tuple[Project, ProjectKind | None]:
    """Return the project in the cluster file's folder, and its kind if that is recognised.

    Raises KnownError if ``wanted_kind`` is given and the project is not of that kind.
    """
    project = read_project(file.parent)
    kinds = (wanted_kind,) if wanted_kind else tuple(ProjectKind)
    # Only the planners' verdict is needed here, so each gets a throwaway plan.
    kind = next((kind for kind in kinds if _PLANNERS[kind](project, Plan((LAB_VIP,)))), None)
    if wanted_kind and not kind:
        raise KnownError(f"{project.folder} has no project of the kind {wanted_kind}: see docs/how-to/from-folder.md")
    if project.names and not kind and not file.exists():
        say("This folder has no project that init recognises: see docs/how-to/from-folder.md.")
    return project, kind


def plan_project(project: Project, kind: ProjectKind, addresses: tuple[str, ...]) -> Plan:
    """Return the plan for a project that visitors reach under ``addresses``. Raises KnownError."""
    plan = Plan(addresses)
    _PLANNERS[kind](project, plan)
    report_local_data(plan, project)
    return plan


def refuse_existing_file(file: Path) -> None:
    """Raise KnownError if the cluster file exists, unless `init` wrote it and it was neither edited nor applied.

    The state of another cluster is refused too.
    """
    was_applied = os.path.lexists(file.parent / ".holdfast/vault.json")
    if os.path.lexists(file) and (was_applied or not is_unedited(cluster_text(file))):
        raise KnownError(f"{file} already exists, so init did not overwrite it. Next: holdfast check")
    refuse_foreign_state(file.parent)


def write_project_files(project: Project, kind: ProjectKind, file: Path, destination: Destination) -> bool:
    """Write the cluster file and the files that adapt the project, and print the report.

    Returns True if nothing is known to prevent an apply. The project's files are never overwritten.
    Raises KnownError.
    """
    plan = plan_project(project, kind, destination.addresses)
    servers = destination.servers or lab_servers(MIN_SERVERS)
    edge_options = _plan_domain(plan, destination)
    layers = complete_layers(plan.list_layers(project), servers, destination.offsite)
    if "backup" in layers and destination.servers and not destination.offsite:
        plan.to_do.append("Backups stay on the servers. Add off-site storage: see docs/how-to/backups.md.")
    text = first_file(cluster_name(file), servers, layers=format_layers(layers), edge_options=edge_options)
    check_generated_file(text)
    new_names = _choose_new_files(file.parent, plan.new_files)
    texts = {name: plan.new_files[name] for name in new_names}
    write_files(file.parent, texts | {file.name: add_stamp(text)}, replaceable=(file.name,))
    show(_format_report(plan))
    say(f"wrote {join_names([str(file), *new_names])}. The cluster's keys will be in .holdfast/, which git ignores.")
    try:
        open_design(file)
    except SpecError as error:
        say(f"The file needs these corrections:\n{error}")
        return False
    commands = "holdfast apply" if destination.servers else "sudo holdfast lab up; sudo holdfast apply"
    say(f"Next: {commands}; then open {plan.url}")
    return not plan.obstacles


def _plan_domain(plan: Plan, destination: Destination) -> Sequence[str]:
    """Add the destination's domain to ``plan``. Return the YAML lines that the edge layer needs for that domain."""
    servers, domain = destination.servers, destination.domain
    if not domain:
        return ()
    if not servers:
        # A lab has no DNS record. Unlike `domains`, `server_name` keeps the site reachable by its IP address.
        return (f"server_name: {domain}",)
    plan.app["domains"] = [domain]
    plan.to_do.append(f"Point {domain} at {servers.vip or 'the servers'} in DNS.")
    addresses = (servers.vip, *servers.public.values(), *servers.hosts.values())
    if not any(is_public(address) for address in addresses if address):
        plan.assumed.append("The addresses are private, so the certificate comes from the cluster's own CA.")
        return ()
    plan.assumed.append(f"The certificate comes from Let's Encrypt, for the account hostmaster@{domain}.")
    return (f"acme: hostmaster@{domain}",)


def _choose_new_files(folder: Path, names: Iterable[str]) -> list[str]:
    """Return the names of the files that can be created, and say why the others cannot."""
    new_names = []
    for name in names:
        if os.path.lexists(folder / name):
            say(f"{name} exists, and stays as it is.")
        elif obstacle := find_obstacle(folder, name):
            say(f"{name} was not written: {obstacle}.")
        else:
            new_names.append(name)
    return new_names


def _format_report(plan: Plan) -> Page:
    lines = []
    for heading, sentences in plan.list_sections():
        lines.append(make_line((heading, "bold")))
        lines += [make_line(f"- {sentence}", indent=2, hang=2) for sentence in sentences]
    return Page((*lines, BLANK))
