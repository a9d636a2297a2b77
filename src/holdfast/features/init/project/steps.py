"""Write a first cluster file for the project in its folder, and say what was found and assumed."""

import os
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from functools import partial
from pathlib import Path

from holdfast.cli.terminal import say
from holdfast.common.errors import KnownError
from holdfast.common.text import join_names
from holdfast.config.load import cluster_text
from holdfast.config.options.wireguard import is_public
from holdfast.features.init.compose.files import find_compose_files, find_unfitness
from holdfast.features.init.compose.layer import Options
from holdfast.features.init.compose.steps import complete_layers, format_layers
from holdfast.features.init.installer_password import ClosedSites
from holdfast.features.init.interview import settle_plan, show_report
from holdfast.features.init.new_files import find_obstacle, refuse_foreign_state
from holdfast.features.init.planning.first_file import (
    LAB_VIP,
    MIN_SERVERS,
    Servers,
    add_stamp,
    first_file,
    is_unedited,
    lab_servers,
)
from holdfast.features.init.project.django import find_django_script, plan_django
from holdfast.features.init.project.dockerfile import find_fixed_debug, list_dockerfiles, plan_dockerfile
from holdfast.features.init.project.folder import Plan, Project, read_project
from holdfast.features.init.project.languages import JAVA_MANIFEST, plan_go, plan_java, plan_ruby
from holdfast.features.init.project.node import is_static, list_unserved_frontends, plan_node, plan_static
from holdfast.features.init.project.php import find_document_root, plan_laravel, plan_php, plan_wordpress
from holdfast.features.init.project.python import PYTHON_MANIFEST, is_python, plan_python
from holdfast.features.init.steps import LAB_BEFORE_SECRETS, check_generated_file, cluster_name, is_sound


class ProjectKind(StrEnum):
    """The kinds of project, in the order in which they are tried. What says how it is built comes first."""

    COMPOSE = "compose"
    DOCKERFILE = "dockerfile"
    WORDPRESS = "wordpress"
    LARAVEL = "laravel"
    DJANGO = "django"
    PHP = "php"
    RUBY = "ruby"
    GO = "go"
    JAVA = "java"
    PYTHON = "python"
    STATIC = "static"
    NODE = "node"


@dataclass(frozen=True, slots=True)
class _Planner:
    """How to ``plan`` a kind. A project ``can_be`` of that kind, and is taken for it unasked if it ``is_likely``."""

    plan: Callable[[Project, Plan], None]
    can_be: Callable[[Project], object]
    is_likely: Callable[[Project], object] = bool


def _has_file(pattern: str) -> Callable[[Project], list[str]]:
    return lambda project: project.find(pattern)


def _is_built_by_dockerfile(project: Project) -> bool:
    """Return whether a Dockerfile builds the site for production, rather than a side service in a subfolder."""
    is_top_built = any(not (each.fault or each.context) for each in list_dockerfiles(project))
    has_top_server = project.find(r"manage\.py|artisan|next\.config\.\w+|config\.ru")
    return (is_top_built or not has_top_server) and not (find_django_script(project) and find_fixed_debug(project))


_PLANNERS = {
    ProjectKind.DOCKERFILE: _Planner(
        plan_dockerfile,
        lambda project: any(not each.fault for each in list_dockerfiles(project)),
        _is_built_by_dockerfile,
    ),
    ProjectKind.WORDPRESS: _Planner(plan_wordpress, _has_file(r"wp-settings\.php|wp-content/(themes|plugins)/.*")),
    ProjectKind.LARAVEL: _Planner(plan_laravel, _has_file("artisan"), _has_file(r"composer\.json")),
    ProjectKind.DJANGO: _Planner(plan_django, find_django_script),
    ProjectKind.PHP: _Planner(plan_php, find_document_root),
    ProjectKind.RUBY: _Planner(plan_ruby, _has_file("Gemfile"), _has_file(r"config\.ru|(app|server|web)\.rb")),
    ProjectKind.GO: _Planner(plan_go, _has_file(r"go\.mod"), _has_file(r".*\.go")),
    ProjectKind.JAVA: _Planner(plan_java, _has_file(JAVA_MANIFEST)),
    ProjectKind.PYTHON: _Planner(plan_python, _has_file(PYTHON_MANIFEST), is_python),
    ProjectKind.STATIC: _Planner(plan_static, bool, is_static),
    ProjectKind.NODE: _Planner(plan_node, _has_file(r"package\.json")),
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


def recognise_project(file: Path, wanted_kind: ProjectKind | None) -> tuple[Project, ProjectKind | None]:
    """Return the project in the cluster file's folder, and its kind if that is recognised.

    Raises KnownError if ``wanted_kind`` is given and the project is not of that kind.
    """
    project = read_project(file.parent)
    compose_files = find_compose_files(file.parent) if wanted_kind in (None, ProjectKind.COMPOSE) else []
    if wanted_kind:
        if not (compose_files or (wanted_kind in _PLANNERS and _PLANNERS[wanted_kind].can_be(project))):
            faults = "".join(f"{sentence} " for sentence in _list_unused_dockerfiles(project))
            raise KnownError(f"{project.folder} has no {wanted_kind} project. {faults}See docs/how-to/from-folder.md")
        return project, wanted_kind
    kinds = (kind for kind, planner in _PLANNERS.items() if planner.can_be(project) and planner.is_likely(project))
    kind = next(kinds, None)
    # Mere pages beside a Compose file belong to one of its services.
    has_code = kind and (kind is not ProjectKind.STATIC or project.packages)
    unfitness = find_unfitness(compose_files) if compose_files and has_code else ""
    if unfitness:
        say(f"{compose_files[-1].name} is not used, because {unfitness}. To use it all the same: --kind compose")
    if kind is not ProjectKind.DOCKERFILE and not (compose_files and not unfitness):
        for sentence in _list_unused_dockerfiles(project):
            say(sentence)
    return project, ProjectKind.COMPOSE if compose_files and not unfitness else kind


def _list_unused_dockerfiles(project: Project) -> list[str]:
    faults = {each.name: each.fault or find_fixed_debug(project) for each in list_dockerfiles(project)}
    return [f"{name} is not used, because {fault}." for name, fault in faults.items() if fault]


def plan_project(project: Project, kind: ProjectKind, addresses: tuple[str, ...], answers: Mapping[str, str]) -> Plan:
    """Return the plan for a project that visitors reach under ``addresses``. Raises KnownError."""
    plan = Plan(addresses, answers)
    _PLANNERS[kind].plan(project, plan)
    if plan.needs_usual_port and plan.app.get("database_tls") is False:
        # This time the planners of Node and Python choose an image.
        plan = Plan(addresses, answers, needs_usual_port=True)
        _PLANNERS[kind].plan(project, plan)
    if not plan.has_own_image and "static" not in plan.app:
        plan.obstacles += list_unserved_frontends(project)
    for path in re.findall(r"(?m)^\tpath = (?!.*(?:test|doc))(.*)", project.read(".gitmodules"))[:20]:
        plan.obstacles += [] if project.count_files(path) else [f"{path!r} is empty: check the submodule out."]
    if databases := project.list_databases():
        plan.to_do.append(
            f"SQLite files are not deployed: {', '.join(databases)}. If the code only reads such a file, remove it "
            "from `exclude`. To move its data to the cluster, see docs/how-to/from-folder.md#bring-your-data."
        )
    if plan.secrets:
        plan.assumed.append(f"These keys get random values, unless you set them: {', '.join(plan.secrets)}.")
    if guesses := [f"--{each.option} {each.guess}" for each in plan.worthwhile_questions if not each.doubt]:
        plan.assumed.append(f"These answers are right: {' '.join(guesses)}")
    if any(question.option == "pooling" for question in plan.worthwhile_questions):
        plan.assumed.append("The code shows no session state. With --pooling yes, requests wait out a switchover.")
    return plan


def refuse_existing_file(file: Path) -> None:
    """Raise KnownError if the cluster file exists, unless `init` wrote it and it was neither edited nor applied.

    The state of another cluster is refused too.
    """
    was_applied = os.path.lexists(file.parent / ".holdfast/vault.json")
    if os.path.lexists(file) and (was_applied or not is_unedited(cluster_text(file))):
        raise KnownError(f"{file} already exists, so init did not overwrite it. Next: holdfast check")
    refuse_foreign_state(file.parent)


def write_project_files(
    project: Project, kind: ProjectKind, file: Path, destination: Destination, answers: Mapping[str, str]
) -> bool:
    """Write the cluster file and the files that adapt the project, and print the report.

    Returns True if no doubt is left, and nothing is known to prevent an apply. The project's own files are never
    overwritten. Raises KnownError.
    """
    plan = settle_plan(partial(plan_project, project, kind, destination.addresses), answers)
    if plan.app.get("command") == "":
        show_report(plan)
        say("No cluster file is written.")
        return False
    servers = destination.servers or lab_servers(MIN_SERVERS)
    edge_options = _plan_domain(plan, destination)
    layers = complete_layers(plan.list_layers(project), servers, destination.offsite)
    if "backup" in layers and destination.servers and not destination.offsite:
        plan.to_do.append("Backups stay on the servers. Add off-site storage: see docs/how-to/backups.md.")
    if not destination.servers and any("secret set" in sentence for sentence in plan.to_do):
        plan.to_do.insert(0, LAB_BEFORE_SECRETS)
    closed = ClosedSites.among(layers, file.parent)
    plan.to_do += closed.instructions
    edge_options = (*edge_options, *closed.edge_options)
    text = first_file(cluster_name(file), servers, layers=format_layers(layers), edge_options=edge_options)
    check_generated_file(text)
    new_names = _choose_new_files(project, plan.new_files)
    texts = {name: plan.new_files[name] for name in new_names}
    closed.write_with(texts | {file.name: add_stamp(text)}, replaceable=(file.name, *new_names))
    show_report(plan)
    say(f"wrote {join_names([str(file), *new_names])}. The cluster's keys will be in .holdfast/, which git ignores.")
    if not is_sound(file):
        return False
    if plan.obstacles or plan.doubts:
        say("Settle the points above before you apply it.")
        return False
    commands = "holdfast apply" if destination.servers else "sudo holdfast lab up; sudo holdfast apply"
    say(f"Next: {commands}; then open {plan.url}")
    return True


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


def _choose_new_files(project: Project, texts: Mapping[str, str]) -> list[str]:
    """Return the names of the files that are new or that nobody has edited, and say why the others stay."""
    new_names = []
    for name in texts:
        if os.path.lexists(project.folder / name) and not is_unedited(project.read(name)):
            say(f"{name} exists, and stays as it is.")
        elif obstacle := find_obstacle(project.folder, name):
            say(f"{name} was not written: {obstacle}.")
        else:
            new_names.append(name)
    return new_names
