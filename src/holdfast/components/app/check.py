"""Validate the options of an application."""

import re
from collections.abc import Iterator
from itertools import permutations

from holdfast.components.app.spec import (
    NO_DATABASE,
    AppOptions,
    cache_layers_by_variable,
    container_id_range,
    port_of,
    shard_layers_by_variable,
    source_location,
)
from holdfast.components.app.writable import check_writable_paths
from holdfast.model.fields import quote_input
from holdfast.model.folders import SharedFolderOptions, shared_folder_paths
from holdfast.model.spec import NO_CACHE, Layer, Problem, Spec

# Options that apply only to an application with a source directory.
SOURCE_OPTIONS = ("build", "build_packages", "build_secrets")

# Options that do not apply to a container image.
NON_IMAGE_OPTIONS = ("build", "build_packages", "build_secrets", "packages", "php", "settings")

# Variables that Holdfast sets for the application; a second value would conflict.
RESERVED_VARIABLES = ("CACHE_URL", "DATABASE_REPLICA_URL", "DATABASE_URL", "HOST", "PORT")


def check(spec: Spec, layer: Layer) -> tuple[Problem, ...]:
    """Return the problems in the options of an application."""
    errors = (
        *_check_name(layer),
        *_check_code_source(spec, layer),
        *_check_port(layer),
        *_check_environment(spec, layer),
        *_check_database(spec, layer),
    )
    errors += (*check_writable_paths(spec, layer), *_check_write_behind(spec, layer))
    return (
        *errors,
        *_check_cache(spec, layer),
        *_check_domains(spec, layer),
        *_check_container_ids(spec, layer),
        *_check_files(spec, layer),
    )


def _check_name(layer: Layer) -> tuple[Problem, ...]:
    if layer.name != "rollback":
        return ()
    message = "an application cannot be called rollback: holdfast release rollback is a command"
    return (Problem(("layers", layer.name), message, "choose another name", on_key=True),)


def _check_write_behind(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse write-behind for PHP, even when a command starts it: PHP ignores the errors of close()."""
    options = AppOptions.of(layer)
    runs_php = options.php or any(name.startswith("php") for name in (*options.packages, *options.command.split()))
    for folder in sorted({*options.shared_files(spec).values()}):
        if runs_php and SharedFolderOptions.of(spec.layers[folder]).write_behind:
            message = f"{layer.name} runs PHP, which would acknowledge uploads that could not be written"
            hint = "leave it out: move_uploaded_file() is fast without it"
            yield Problem(("layers", folder, "write_behind"), message, hint)


def _check_files(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse folders that cannot be set up as configured, and folders that a second site would lack."""
    options = AppOptions.of(layer)
    shared_files = options.shared_files(spec)
    if spec.sites and set(options.files) - set(shared_files):
        hint = "add a layer of kind files, and mark no folder as local"
        yield _problem_at(layer, "files", "only shared files follow to a second site", hint)
    for folder in options.local:
        if folder not in options.files:
            yield _problem_at(layer, "local", f"{folder} is not among the folders under files", "add it to files")
    for outer, inner in permutations(options.files, 2):
        # A PHP site could replace the inner folder with a symlink. systemd would then mount the link's target,
        # also for the unit's commands that run as root. (Other applications have no mounts below a writable folder.)
        if inner.startswith(f"{outer}/") and options.php:
            hint = f"name only {outer}, or only folders inside it"
            yield _problem_at(
                layer, "files", f"{inner} is inside {outer}: the folders of a PHP site cannot be nested", hint
            )
        elif inner.startswith(f"{outer}/") and outer in shared_files:
            hint = f"name only one of them, or add local: [{outer}]"
            yield _problem_at(layer, "files", f"{inner} is inside the shared folder {outer}", hint)


def _check_container_ids(spec: Spec, layer: Layer) -> tuple[Problem, ...]:
    """Refuse applications whose containers would get the same range of user IDs."""
    id_range = AppOptions.of(layer).image and container_id_range(layer)
    other_apps = [
        other for other in spec.of_kind(layer.kind) if other.name < layer.name and AppOptions.of(other).image
    ]
    message = "the containers of layers {} and {} would have the same user IDs, which are derived from their names"
    return tuple(
        Problem(("layers", layer.name), message.format(other.name, layer.name), "choose another name", on_key=True)
        for other in other_apps
        if container_id_range(other) == id_range
    )


def _check_code_source(spec: Spec, layer: Layer) -> tuple[Problem, ...]:
    options = AppOptions.of(layer)
    if options.package and source_location(layer):
        other_key = "source" if options.source else "image"
        return (_problem_at(layer, "package", f"both {other_key} and package are given", "give one of them"),)
    if not source_location(layer) and not options.package:
        hint = "source: a directory beside this file"
        return (Problem(("layers", layer.name), "neither source nor package is given", hint),)
    if options.image:
        return tuple(_check_image(spec, layer))
    if options.discard_volumes:
        return (_problem_at(layer, "discard_volumes", "only an image has volumes", "leave this out"),)
    if options.registry:
        return (
            _problem_at(
                layer, "registry", "there is no image to fetch from it", "give image: too, or leave this out"
            ),
        )
    if options.package and (key := next((option for option in SOURCE_OPTIONS if getattr(options, option)), "")):
        return (
            _problem_at(layer, key, "a package is installed without a build", "use this option only with source"),
        )
    if options.php and bool(options.package) != options.php.startswith("/"):
        hint = (
            f"for example /usr/share/{options.package}"
            if options.package
            else "for example public, or . for all of it"
        )
        location = "the package" if options.package else "the source"
        return (_problem_at(layer, "php", f"{quote_input(options.php)} is not a folder in {location}", hint),)
    if options.php and options.command:
        return (_problem_at(layer, "php", "both php and command are given", "give one of them"),)
    if not options.command and not options.php:
        hint = f"for example: command: {options.package or 'python3 -m shop'}"
        return (Problem(("layers", layer.name), "command is missing", hint),)
    return ()


def _check_image(spec: Spec, layer: Layer) -> Iterator[Problem]:
    options = AppOptions.of(layer)
    if folder := next(iter(shared_folder_paths(spec, layer)), ""):
        hint = f"add local: [{folder}], and keep uploads in the database or an object storage"
        yield _problem_at(layer, "files", f"a container cannot use the shared folder {folder}", hint)
    for key in NON_IMAGE_OPTIONS:
        if getattr(options, key):
            yield _problem_at(layer, key, "this option does not apply to an image", "put this into its Containerfile")
    if not options.source and re.search("[A-Z]", options.image.partition(":")[0]):
        hint = "if it is a file, add source: the directory that it is in"
        yield _problem_at(
            layer,
            "image",
            f"{quote_input(options.image)} is not a valid image name: it contains capital letters",
            hint,
        )


def _check_port(layer: Layer) -> tuple[Problem, ...]:
    port = port_of(layer)
    if port < 1024:
        return (
            _problem_at(
                layer,
                "port",
                f"port {port} needs root, and the application runs unprivileged",
                "choose a port above 1023",
            ),
        )
    return ()


def _check_environment(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse variables that would get two values, or make root load a library of the application."""
    options, reserved = (
        AppOptions.of(layer),
        (*RESERVED_VARIABLES, *shard_layers_by_variable(spec, layer), *cache_layers_by_variable(spec, layer)),
    )
    for name, text in options.environment.items():
        path = ("layers", layer.name, "environment", name)
        if name in reserved:
            yield Problem(path, f"{name} is set by the layer itself", "leave it out")
        elif name == "PHP_CHILDREN" and options.php and not re.fullmatch("(0*[1-9][0-9]*)?", text):
            yield Problem(path, "PHP_CHILDREN must be 1 or more, or PHP does not start", "leave it out")
        elif (
            name.startswith("LD_") and not options.image and not all(map(_is_system_library, re.split("[: ]", text)))
        ):
            message = (
                f"{name} may name only files below /usr: it also affects root's commands in the application's unit"
            )
            yield Problem(path, message, f"put it into the command: env {name}=… PROGRAM")
    for name in options.secrets:
        if name in reserved:
            yield _problem_at(layer, "secrets", f"{name} is set by the layer itself", "leave it out")
        elif name in options.environment:
            yield _problem_at(layer, "secrets", f"{name} is already set in environment", "keep one of the two")


def _is_system_library(path: str) -> bool:
    """Return whether a path is a system library. A name without a slash is looked up in the system's folders."""
    return ".." not in path and bool(re.fullmatch(r"/(usr|lib)/\S+|[\w.+-]+\.so[\d.]*|\d", path))


def _check_database(spec: Spec, layer: Layer) -> Iterator[Problem]:
    database_names, chosen_name = (
        [database.name for database in spec.of_kind("database")],
        AppOptions.of(layer).database,
    )
    names = " or ".join(database_names)
    if chosen_name and chosen_name not in (*database_names, NO_DATABASE):
        hint = f"write {names}" if database_names else "add one under layers, or remove this"
        yield _problem_at(layer, "database", f"there is no database {quote_input(chosen_name)}", hint)
    elif not chosen_name and len(database_names) > 1:
        message = f"layer {layer.name} does not say which database it uses: {names}"
        yield Problem(("layers", layer.name), message, f"for example database: {database_names[0]}")


def _check_cache(spec: Spec, layer: Layer) -> Iterator[Problem]:
    cache_names = sorted({cache.name_in_file for cache in spec.of_kind("cache")})
    chosen_name = AppOptions.of(layer).cache
    if chosen_name and chosen_name not in (*cache_names, NO_CACHE):
        hint = f"write {' or '.join(cache_names)}" if cache_names else "add one under layers, or remove this"
        yield _problem_at(layer, "cache", f"there is no cache {quote_input(chosen_name)}", hint)


def _check_domains(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse domains and paths that do not lead to exactly one application."""
    options, others = AppOptions.of(layer), [other for other in spec.of_kind("app") if other != layer]
    if not options.domains and (others or options.path):
        reason = "several applications can only be told apart by domain" if others else "path requires a domain"
        message = f"layer {layer.name} has no domains: {reason}"
        yield Problem(("layers", layer.name), message, f"for example domains: [{layer.name}.example.org]")
    owner_by_route = {
        (name, AppOptions.of(other).path): other.name for other in others for name in AppOptions.of(other).domains
    }
    for name in options.domains:
        owner = owner_by_route.get((name, options.path), "")
        if owner:
            conflict = f"{name}{options.path} is already routed to layer {owner}"
            yield _problem_at(layer, "domains", conflict, "give another name, or a path below it")


def _problem_at(layer: Layer, key: str, message: str, hint: str) -> Problem:
    return Problem(("layers", layer.name, key), message, hint)
