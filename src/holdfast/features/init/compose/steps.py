"""Write a first cluster file from Compose files, and tell the user what remains to be done."""

import os
import textwrap
from collections.abc import Mapping, Sequence
from copy import deepcopy
from functools import partial
from io import StringIO
from pathlib import Path

from ruamel.yaml.comments import CommentedSeq

from holdfast.cli.terminal import say, show, strip_control_chars
from holdfast.common.errors import UsageError
from holdfast.common.text import join_names
from holdfast.config.sources.project_folder import STATE_FOLDER, ProjectFolder, file_id, real_path
from holdfast.config.sources.tree import is_excluded
from holdfast.config.yaml_editor import yaml_editor
from holdfast.core.contract.parts import operator_secret
from holdfast.engines.app.shared_folders import find_sqlite_variable
from holdfast.features.init.compose.layer import Options
from holdfast.features.init.compose.report import Report
from holdfast.features.init.compose.translation import EXAMPLE_DOMAIN, translate
from holdfast.features.init.installer_password import ClosedSites
from holdfast.features.init.instructions import find_stage
from holdfast.features.init.interview import settle_plan, show_report
from holdfast.features.init.planning.first_file import (
    BACKUP_KEY_FILE,
    MIN_SERVERS,
    TOKEN_FILE,
    Servers,
    backup_hosts,
    first_file,
    lab_servers,
    place_layers,
)
from holdfast.features.init.project.data_folders import plan_uploads
from holdfast.features.init.project.dockerfile import add_stage, find_image_faults, read_start
from holdfast.features.init.project.folder import Plan, Project, anchor_pattern, read_project
from holdfast.features.init.project.processes import plan_migration
from holdfast.features.init.project.settings import plan_settings, trust_edge
from holdfast.features.init.project.stores import NONE, SQLITE, ask_database, find_drivers, plan_database
from holdfast.features.init.project.variables import find_needs, is_store_variable
from holdfast.features.init.steps import LAB_BEFORE_SECRETS, cluster_name, is_sound
from holdfast.state.vault import Vault


def translate_compose_files(
    compose_files: Sequence[Path],
    file: Path,
    servers: Servers | None,
    domain: str,
    offsite: Options | None,
    lab_address: str,
    answers: Mapping[str, str],
) -> bool:
    """Write the cluster file ``file`` and its settings files, and print what was not translated.

    ``offsite`` is a further destination for backups. If there is exactly one website and it has no domain, it is
    served at ``lab_address``, unless that is empty. ``answers`` are for the first service that is built here.

    Returns True if nothing is known to prevent an apply. Raises KnownError, and writes nothing, if one of the files
    exists.
    """
    reader = _find_project(compose_files[0], file)
    say(f"reading {join_names([str(name) for name in compose_files])}")
    translation = translate(compose_files, reader, file.parent, domain, os.environ)
    built_layers = [name for name, options in translation.layers.items() if "source" in options]
    if answers and not built_layers:
        raise UsageError(f"--{min(answers)} does not apply to a Compose file. To leave that aside, add --kind")
    for name in built_layers:
        project = read_project(file.parent / translation.layers[name]["source"])
        make_plan = partial(_plan_service, project, translation.layers, name)
        plan = settle_plan(make_plan, answers) if name == built_layers[0] else make_plan({})
        if plan.doubts and name == built_layers[0]:
            # A translation stores secrets, after which it cannot be repeated with an answer.
            show("\n".join(translation.report.lines()))
            show_report(plan)
            say("No cluster file is written.")
            return False
        _complete_layer(name, translation.layers[name], project, plan, translation.report)
    sites = [options for options in translation.layers.values() if "domains" in options]
    is_at_lab_address = bool(lab_address) and [site["domains"] for site in sites] == [[EXAMPLE_DOMAIN]]
    if is_at_lab_address:
        del sites[0]["domains"]
    closed = ClosedSites.among(translation.layers, file.parent)
    report_lines = [*translation.report.lines(), *closed.instructions]
    if translation.secret_commands:
        report_lines.append("Set these secrets before the first apply:")
        report_lines += [f"  {command}" for command in translation.secret_commands]
    footer_lines = (f"Translated from {compose_files[0].name}.", *report_lines)
    as_comment = textwrap.TextWrapper(118, initial_indent="# ", subsequent_indent="#   ", break_on_hyphens=False).fill
    footer = "".join(f"{as_comment(strip_control_chars(line))}\n" for line in footer_lines)
    cluster_servers = servers or lab_servers(MIN_SERVERS)
    layers_text = format_layers(complete_layers(translation.layers, cluster_servers, offsite))
    if is_at_lab_address:
        layers_text = layers_text.replace(EXAMPLE_DOMAIN, lab_address)
    text = first_file(cluster_name(file), cluster_servers, layers=layers_text, edge_options=closed.edge_options)
    closed.write_with({file.name: f"{text}\n{footer}"} | translation.files)
    show("\n".join(report_lines))
    _store_secrets(file, translation.secret_values)
    say(f"wrote {file}, including the notes above. From now on, edit that file: the Compose file is not read again.")
    if not servers:
        say("The file uses lab addresses: list your servers under `hosts`, and set `vip` to an unused address.")
        if translation.secret_values:
            say("A lab refuses these secrets. To try one, `secret remove` them, and set them again after `lab up`.")
        elif translation.secret_commands:
            say(LAB_BEFORE_SECRETS)
    if EXAMPLE_DOMAIN in layers_text:
        say(f"Replace {EXAMPLE_DOMAIN} with your domain.")
    if not is_sound(file):
        return False
    say("Next: holdfast check")
    return not translation.report.obstacles


def _plan_service(project: Project, layers: Mapping[str, Options], layer: str, answers: Mapping[str, str]) -> Plan:
    """Return what a project that is built here needs, including what its Compose file leaves to a manual step."""
    options = layers[layer]
    stage = find_stage(project.read(options["image"]), options.get("build_target", ""))
    commands = (each.get("command", "") for each in (options, *options.get("workers", {}).values()))
    start = read_start(project, stage, " ".join((stage.command, *commands)))
    plan = Plan(tuple(options.get("domains", (EXAMPLE_DOMAIN,))), answers, app=deepcopy(options))
    plan.layers = {kind: layers[options[kind]] for kind in ("database", "cache") if options.get(kind) in layers}
    add_stage(plan, stage)
    plan.environment = {name: text for name, text in options.get("environment", {}).items() if text}
    plan.secrets = list(options.get("secrets", ()))
    plan.obstacles += find_image_faults(project, f"{project.read_scripts([options['image']])}\n{start}")
    if "database" not in plan.layers and SQLITE in find_drivers(project, plan):
        plan_database(project, plan, ask_database(SQLITE, choices=(SQLITE, NONE)))
    plan_migration(project, plan, start)
    if plan.database == SQLITE or "volumes" not in plan.app:
        plan_uploads(project, plan)
    # The translation has connected the stores.
    needs = {name: need for name, need in find_needs(project, start).items() if not is_store_variable(plan, name)}
    trust_edge(project, plan, start)
    plan_settings(project, plan, needs, is_connected=True)
    return plan


def _complete_layer(layer: str, options: Options, project: Project, plan: Plan, report: Report) -> None:
    """Add the plan for a service to its options, and keep private files out of its releases."""
    given_names = {*options.get("environment", ()), *options.get("secrets", ())}
    for name in sorted({*plan.environment, *plan.secrets} - given_names):
        report.add(f"{layer}.environment.{name}", "added, because the project reads it")
    patterns = project.list_exclusions(options["image"])
    env_files = (path[1:] for path in plan.app.pop("exclude", ()))
    plan.exclude += [anchor_pattern(path) for path in env_files if not is_excluded(path, patterns)]
    plan.environment = options.get("environment", {}) | plan.environment
    options.pop("before_release", None)  # The plan may have dropped it.
    options |= plan.list_layers(project)["app"]
    for sentence in (*plan.assumed, *plan.to_do):
        report.add(f"{layer}.build", sentence)
    for sentence in (*plan.obstacles, *(question.doubt for question in plan.doubts)):
        report.add(f"{layer}.build", sentence, is_obstacle=True)


def _find_project(compose_file: Path, file: Path) -> ProjectFolder:
    """Return the folder of the cluster file if the Compose file is in it or below it, and otherwise that file's."""
    folder, cluster_folder = real_path(compose_file.absolute().parent), real_path(file.parent)
    keys = (cluster_folder / name for name in (BACKUP_KEY_FILE, TOKEN_FILE))
    private = frozenset(file_id(key.stat()) for key in keys if key.exists())
    return ProjectFolder(cluster_folder if folder.is_relative_to(cluster_folder) else folder, private)


def _store_secrets(file: Path, values: Mapping[tuple[str, str], str]) -> None:
    if values:
        vault = Vault.beside(file)
        for (layer, name), value in values.items():
            vault.set_operator_secret(operator_secret(layer, name).name, value)
        vault.save()
        names = ", ".join(sorted({name for _, name in values}))
        say(f"These values are now secrets in {STATE_FOLDER}/, which git ignores: {names}.")


def complete_layers(layers: Mapping[str, Options], servers: Servers, offsite: Options | None) -> dict[str, Options]:
    """Add the layers for shared volumes, leader election (`dcs`) and backups, and choose the hosts of each layer.

    ``offsite`` is a destination for backups, in addition to the servers themselves.
    """
    placement = place_layers(servers, has_database=True)
    first_app_host = next(iter(placement["app"] or servers.hosts))
    layers = {name: _keep_sqlite_local(name, options, first_app_host) for name, options in layers.items()}
    if any("shared" in options.get("volumes", {}).values() for options in layers.values()):
        layers["files"] = {"kind": "files"}
    has_data = any(
        options["kind"] == "database" or options.keys() & {"volumes", "files"} for options in layers.values()
    )
    if has_data:
        layers["backup"] = {"kind": "backup"}
    if has_data and offsite:
        layers["backup"]["to"] = [{"hosts": backup_hosts(list(servers.hosts), "database" in layers)}, offsite]
    for name, options in layers.items():
        hosts = placement.get(options["kind"])
        layers[name] = dict(options)
        # A layer's kind defaults to its name.
        if options["kind"] == name:
            del layers[name]["kind"]
        if hosts:
            layers[name].setdefault("hosts", list(hosts))
    return layers


def _keep_sqlite_local(name: str, options: Options, host: str) -> Options:
    """Return a layer's options; if it would keep SQLite on a shared volume, with one host and local volumes."""
    volumes = options.get("volumes", {})
    kept_options = {key: value for key, value in options.items() if key != "single"} | {"hosts": [host]}
    if "local" in options or "local" in volumes.values():
        return kept_options
    shared = [path for path, kind in volumes.items() if kind == "shared"]
    environment = {variable: str(value) for variable, value in options.get("environment", {}).items()}
    if not find_sqlite_variable(environment, shared, shared):
        return options
    say(f"{name} uses SQLite, which servers cannot share: it runs on {host} only, and its volumes are backed up")
    return kept_options | {"volumes": volumes | dict.fromkeys(shared, "local")}


def format_layers(layers: Mapping[str, Options]) -> str:
    """Return the text of the layers, indented for the key ``layers`` of a cluster file."""
    yaml, stream = yaml_editor(), StringIO()
    yaml.indent(sequence=4, offset=2)
    for name, options in layers.items():
        stream.write("\n")
        yaml.dump({name: {key: _on_one_line(value) for key, value in options.items()}}, stream)
    return textwrap.indent(stream.getvalue().rstrip(), "  ")


def _on_one_line(value: object) -> object:
    """Return a list of single words in the form that YAML writes as [a, b], and other values unchanged."""
    if not isinstance(value, list) or not all(isinstance(item, str) and " " not in item for item in value):
        return value
    words = CommentedSeq(value)
    words.fa.set_flow_style()
    return words
