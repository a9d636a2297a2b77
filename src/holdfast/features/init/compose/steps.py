"""Write a first cluster file from Compose files, and tell the user what remains to be done."""

import os
import textwrap
from collections.abc import Mapping, Sequence
from io import StringIO
from pathlib import Path

from ruamel.yaml import YAML
from ruamel.yaml.comments import CommentedSeq

from holdfast.cli.terminal import say, show
from holdfast.common.text import join_names
from holdfast.config.errors import SpecError
from holdfast.config.sources.project_folder import STATE_FOLDER, ProjectFolder, file_id, real_path
from holdfast.config.sources.tree import is_excluded
from holdfast.core.contract.parts import operator_secret
from holdfast.core.opening import open_design
from holdfast.engines.app.shared_folders import find_sqlite_variable
from holdfast.features.init.compose.layer import Options
from holdfast.features.init.compose.report import Report
from holdfast.features.init.compose.translation import EXAMPLE_DOMAIN, translate
from holdfast.features.init.instructions import find_stage
from holdfast.features.init.new_files import write_files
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
from holdfast.features.init.project.dockerfile import find_image_faults, read_start
from holdfast.features.init.project.folder import Plan, Project, anchor_pattern, read_project
from holdfast.features.init.project.processes import plan_migration
from holdfast.features.init.project.variables import connect_variables, read_examples
from holdfast.features.init.steps import cluster_name
from holdfast.state.vault import Vault


def translate_compose_files(
    compose_files: Sequence[Path],
    file: Path,
    servers: Servers | None,
    domain: str,
    offsite: Options | None,
    lab_address: str,
) -> bool:
    """Write the cluster file ``file`` and its settings files, and print what was not translated.

    ``offsite`` is a further destination for backups. If there is exactly one website and it has no domain, it is
    served at ``lab_address``, unless that is empty.

    Returns True if nothing is known to prevent an apply. Raises KnownError, and writes nothing, if one of the files
    exists.
    """
    reader = _find_project(compose_files[0], file)
    say(f"reading {join_names([str(name) for name in compose_files])}")
    translation = translate(compose_files, reader, file.parent, domain, os.environ)
    for name, options in translation.layers.items():
        if "source" in options:
            project = read_project(file.parent / options["source"])
            _add_needs(name, options, project, translation.report)
            exclude = project.list_exclusions(options["image"])
            exclude += [
                anchor_pattern(path[1:]) for path in options.get("exclude", ()) if not is_excluded(path[1:], exclude)
            ]
            options["exclude"] = exclude
            options["include"], note = project.choose_ignored_files(options)
            if note:
                translation.report.add(f"{name}.build", note)
            elif not options["include"]:
                del options["include"]
    sites = [options for options in translation.layers.values() if "domains" in options]
    is_at_lab_address = bool(lab_address) and [site["domains"] for site in sites] == [[EXAMPLE_DOMAIN]]
    if is_at_lab_address:
        del sites[0]["domains"]
    report_lines = translation.report.lines()
    if translation.secret_commands:
        report_lines.append("Set these secrets before the first apply:")
        report_lines += [f"  {command}" for command in translation.secret_commands]
    footer_lines = (f"Translated from {compose_files[0].name}.", *report_lines)
    footer = "".join(f"{_as_comment(line)}\n" for line in footer_lines)
    cluster_servers = servers or lab_servers(MIN_SERVERS)
    layers_text = format_layers(complete_layers(translation.layers, cluster_servers, offsite))
    if is_at_lab_address:
        layers_text = layers_text.replace(EXAMPLE_DOMAIN, lab_address)
    text = f"{first_file(cluster_name(file), cluster_servers, layers=layers_text)}\n{footer}"
    write_files(file.parent, {file.name: text} | translation.files)
    show("\n".join(report_lines))
    _store_secrets(file, translation.secret_values)
    say(f"wrote {file}, including the notes above. From now on, edit that file: the Compose file is not read again.")
    if not servers:
        say("The file uses lab addresses: list your servers under `hosts`, and set `vip` to an unused address.")
    if EXAMPLE_DOMAIN in layers_text:
        say(f"Replace {EXAMPLE_DOMAIN} with your domain.")
    try:
        open_design(file)
    except SpecError as error:
        say(f"The file needs these corrections:\n{error}")
        return False
    say("Next: holdfast check")
    return not translation.report.obstacles


def _add_needs(layer: str, options: Options, project: Project, report: Report) -> None:
    """Add or report what a project that is built here needs, and its Compose file leaves to a manual step."""
    stage = find_stage(project.read(options["image"]), options.get("build_target", ""))
    commands = (each.get("command", "") for each in (options, *options.get("workers", {}).values()))
    start = read_start(project, stage, " ".join((stage.command, options.get("before_release", ""), *commands)))
    plan = Plan(tuple(options.get("domains", ())), app={"image": options["image"]})
    plan.obstacles += find_image_faults(project, f"{project.read_scripts([options['image']])}\n{start}")
    if options.get("database") != "none" and "before_release" not in options:
        plan.layers["database"] = {}
        plan_migration(project, plan, start)
        # The translation has connected the database already.
        plan.layers.clear()
    for question in (question for question in plan.open_questions if question.doubt):
        plan.obstacles.append(
            f"{question.doubt} Set `before_release` if it is needed; the guess is `{question.guess}`"
        )
    # Compose users copy the sample to .env, which the image then has. A release does not.
    given_names = {*options.get("environment", ()), *options.get("secrets", ()), *stage.variables}
    if plan.addresses and (names := read_examples(project).keys() - given_names):
        other_names = ", ".join(sorted(connect_variables(plan, names)))
        for key, additions in (("environment", plan.environment), ("secrets", plan.secrets)):
            for name in additions:
                report.add(f"{layer}.{key}.{name}", "added, because the project's sample of .env has it")
        options["environment"] = options.get("environment", {}) | plan.environment
        options["secrets"] = [*options.get("secrets", ()), *plan.secrets]
        for key in [key for key in ("environment", "secrets") if not options[key]]:
            del options[key]
        if other_names:
            report.add(layer, f"these variables of the sample are not set. Use holdfast secret set: {other_names}")
    for obstacle in plan.obstacles:
        report.add(f"{layer}.build", obstacle, is_obstacle=True)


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
    if "local" in options or "local" in volumes.values():
        return options | {"hosts": [host]}
    shared = [path for path, kind in volumes.items() if kind == "shared"]
    environment = {variable: str(value) for variable, value in options.get("environment", {}).items()}
    if not find_sqlite_variable(environment, shared, shared):
        return options
    say(f"{name} uses SQLite, which servers cannot share: it runs on {host} only, and its volumes are backed up")
    kept_options = {key: value for key, value in options.items() if key != "single"}
    return kept_options | {"hosts": [host], "volumes": volumes | dict.fromkeys(shared, "local")}


def format_layers(layers: Mapping[str, Options]) -> str:
    """Return the text of the layers, indented for the key ``layers`` of a cluster file."""
    yaml, stream = YAML(), StringIO()
    # Prevent long values from being wrapped.
    yaml.width = 1_000_000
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


def _as_comment(line: str) -> str:
    return textwrap.fill(line, 118, initial_indent="# ", subsequent_indent="#   ", break_on_hyphens=False)
