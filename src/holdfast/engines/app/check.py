"""Validate the options of an application."""

import re
from collections.abc import Iterator
from itertools import permutations

from holdfast.config.fields import quote_input
from holdfast.config.options.folders import SharedFolderOptions, shared_folder_paths
from holdfast.config.spec import NO_CACHE, Layer, Problem, Spec
from holdfast.engines.app.environment import REFERENCE
from holdfast.engines.app.network import check_network
from holdfast.engines.app.private_files import check_public
from holdfast.engines.app.spec import (
    NO_DATABASE,
    AppOptions,
    cache_layers_by_variable,
    container_id_range,
    shard_layers_by_variable,
    source_location,
)
from holdfast.engines.app.volumes import check_volumes
from holdfast.engines.app.writable import check_writable_paths, folders_in_code

# Options that apply only to an application with a source directory.
SOURCE_OPTIONS = ("build", "build_packages", "build_secrets", "requirements", "static")

# Options that do not apply to a container image.
NON_IMAGE_OPTIONS = ("build", "build_packages", "requirements", "packages", "php", "static")

# Options that apply only to an image that is built here.
DOCKERFILE_OPTIONS = ("build_context", "build_target", "build_args")

# Variables that Holdfast sets for the application; a second value would conflict.
RESERVED_VARIABLES = ("CACHE_URL", "DATABASE_REPLICA_URL", "DATABASE_URL")


# The option that is wrong ("" for the whole layer), the message, and the hint.
OptionError = tuple[str, str, str]


def check(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Yield the problems in the options of an application."""
    yield from _check_name(spec, layer)
    for check_options in (
        _check_code_source,
        _check_dockerfile_options,
        _check_static,
        check_network,
        _check_environment,
        _check_database,
        _check_cache,
        _check_domains,
        _check_files,
    ):
        for option, message, hint in check_options(spec, layer):
            option_path = [key for key in option.split(".") if key]
            yield Problem(("layers", layer.name, *option_path), message, hint)
    if AppOptions.of(layer).metrics and not spec.of_kind("metrics"):
        yield Problem(("layers", layer.name, "metrics"), "no layer collects metrics", "add the layer `metrics: {}`")
    yield from check_writable_paths(spec, layer)
    yield from check_public(spec, layer)
    yield from check_volumes(spec, layer)
    yield from _check_write_behind(spec, layer)


def _check_name(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse a name that leads to duplicate user IDs."""
    for other in spec.of_kind(layer.kind):
        both_have_images = AppOptions.of(layer).image and AppOptions.of(other).image
        if other.name < layer.name and both_have_images and container_id_range(other) == container_id_range(layer):
            containers = f"the containers of layers {other.name} and {layer.name}"
            message = f"{containers} would have the same user IDs, which are derived from their names"
            yield Problem(("layers", layer.name), message, "choose another name", on_key=True)


def _check_write_behind(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse the option ``write_behind`` on a shared folder that PHP writes to.

    With that option, a failed write may be reported only by close(), whose errors PHP ignores. The check also covers
    an application that starts PHP through ``command`` instead of the option ``php``.
    """
    options = AppOptions.of(layer)
    runs_php = options.php or any(name.startswith("php") for name in (*options.packages, *options.command.split()))
    for folder in sorted({*options.shared_files(spec).values()}):
        if runs_php and SharedFolderOptions.of(spec.layers[folder]).write_behind:
            message = f"{layer.name} runs PHP, which would report an upload as saved even if writing it failed"
            hint = "remove `write_behind`: move_uploaded_file() is fast without it"
            yield Problem(("layers", folder, "write_behind"), message, hint)


def _check_files(spec: Spec, layer: Layer) -> Iterator[OptionError]:
    """Refuse folders that cannot be set up as configured, and folders that a second site would lack."""
    options = AppOptions.of(layer)
    shared_files = options.shared_files(spec)
    if spec.sites and set(options.files) - set(shared_files):
        hint = "add a layer with `kind: files`, and list no folder under `local`"
        yield "files", "only shared files are copied to a second site", hint
    for folder in options.local:
        if folder not in options.files:
            yield "local", f"{folder} is not among the folders under `files`", "add it there"
    for outer, inner in permutations(options.files, 2):
        # systemd bind-mounts these folders into the release. If the application replaced the inner folder with a
        # symlink, systemd would follow it, and the wrong mount would affect even commands that run as root.
        if inner.startswith(f"{outer}/") and (options.php or folders_in_code(layer)):
            hint = f"name only {outer}, or only folders inside it"
            yield "files", f"{inner} is inside {outer}: folders that appear in the code cannot be nested", hint
        elif inner.startswith(f"{outer}/") and outer in shared_files:
            hint = f"name only one of them, or add `local: [{outer}]`"
            yield "files", f"{inner} is inside the shared folder {outer}", hint


def _check_code_source(spec: Spec, layer: Layer) -> Iterator[OptionError]:
    options = AppOptions.of(layer)
    if options.package and source_location(layer):
        yield "package", f"both `{'source' if options.source else 'image'}` and `package` are given", "keep only one"
    elif not source_location(layer) and not options.package:
        yield "", "neither `source` nor `package` is given", "set `source` to a directory beside this file"
    elif options.image:
        yield from _check_image(spec, layer)
    elif options.registry:
        yield "registry", "there is no image to fetch from this registry", "set `image` too, or remove `registry`"
    elif options.package and (key := next((option for option in SOURCE_OPTIONS if getattr(options, option)), "")):
        yield key, "a package is installed without a build", "use this option only with `source`"
    elif options.php and options.package and not options.php.startswith("/"):
        hint = f"for example /usr/share/{options.package}"
        yield "php", f"{quote_input(options.php)} is not a folder in the package", hint
    elif options.php.startswith("/") and not options.package:
        hint = "for example `public`, or `.` for the whole source"
        yield "php", f"{quote_input(options.php)} is not a folder in the source", hint
    elif options.php and options.command:
        yield "php", "both `php` and `command` are given", "keep only one"
    elif not (options.command or options.php or options.static):
        yield "", "`command` is missing", f"for example: command: {options.package or 'python3 -m shop'}"


def _check_static(_spec: Spec, layer: Layer) -> Iterator[OptionError]:
    options = AppOptions.of(layer)
    if options.fallback and not options.static:
        yield "fallback", "only a static site has a fallback", "name its folder under `static`, or remove `fallback`"
    if options.static and (other := "command" if options.command else "php" if options.php else ""):
        yield "static", f"both `static` and `{other}` are given", "keep only one"


def _check_image(spec: Spec, layer: Layer) -> Iterator[OptionError]:
    options = AppOptions.of(layer)
    if folder := next((name for name in options.files if name in shared_folder_paths(spec, layer)), ""):
        hint = f"name the image's path under `volumes` instead, or add `local: [{folder}]`"
        yield "files", f"a container cannot use the shared folder {folder}", hint
    for key in NON_IMAGE_OPTIONS:
        if getattr(options, key):
            yield key, "this option does not apply to an image", "do this in the image's Containerfile"
    if not options.source and re.search("[A-Z]", options.image.partition(":")[0]):
        hint = "if it is a file, set `source` to the directory that contains it"
        yield "image", f"{quote_input(options.image)} is not a valid image name: it contains capital letters", hint


def _check_dockerfile_options(_spec: Spec, layer: Layer) -> Iterator[OptionError]:
    options = AppOptions.of(layer)
    for key in (*DOCKERFILE_OPTIONS, *(("build_secrets",) if options.image else ())):
        if getattr(options, key) and not options.has_dockerfile:
            yield key, "no Dockerfile is built", "remove it, or name the file: `source: ., image: Dockerfile`"
    for name, text in options.build_args.items():
        if REFERENCE.search(text):
            hint = "an argument stays readable in the image; list a secret under `build_secrets` instead"
            yield f"build_args.{name}", "a build cannot refer to secrets or to the cluster's variables", hint


def _check_environment(spec: Spec, layer: Layer) -> Iterator[OptionError]:
    """Refuse variables that would get two values, or that the application cannot take."""
    options = AppOptions.of(layer)
    reserved = (*RESERVED_VARIABLES, *shard_layers_by_variable(spec, layer), *cache_layers_by_variable(spec, layer))
    reserved += ("DATABASE_DIRECT_URL",) if options.database_pooling else ()
    for name, text in options.environment.items():
        option = f"environment.{name}"
        # A reserved variable may be overridden on purpose: to rebuild its URL in another form from @@NAME@@
        # references, or to point DATABASE_URL at a database outside the cluster.
        is_deliberate = REFERENCE.search(text) or (name == "DATABASE_URL" and options.database == NO_DATABASE)
        if name in reserved and not is_deliberate:
            yield option, f"{name} is set by the layer itself", "leave it out"
        elif "." in name and not options.image:
            yield option, f"{name} has a dot, which is allowed only with `image`", "write _ instead"
        elif name == "PHP_CHILDREN" and options.php and not re.fullmatch("(0*[1-9][0-9]*)?", text):
            yield option, "PHP_CHILDREN must be 1 or more, or PHP does not start", "leave it out"
    for name in options.secrets:
        if name in (*reserved, "HOST", "PORT"):
            yield "secrets", f"{name} is set by the layer itself", "leave it out"
        elif name in options.environment:
            yield "secrets", f"{name} is already set in `environment`", "keep one of the two"


def _check_database(spec: Spec, layer: Layer) -> Iterator[OptionError]:
    database_names = [database.name for database in spec.of_kind("database")]
    options = AppOptions.of(layer)
    chosen_name = options.database
    choices = " or ".join(database_names)
    if chosen_name and chosen_name not in (*database_names, NO_DATABASE):
        hint = f"write {choices}" if database_names else "add one under `layers`, or remove this option"
        yield "database", f"there is no database {quote_input(chosen_name)}", hint
    elif not chosen_name and len(database_names) > 1:
        message = f"layer {layer.name} does not say which database it uses: {choices}"
        yield "", message, f"for example `database: {database_names[0]}`"
    elif options.database_pooling and not any(map(options.is_pooled, spec.of_kind("database"))):
        yield "database_pooling", f"pooling needs PostgreSQL, which {layer.name} does not use", "remove this option"


def _check_cache(spec: Spec, layer: Layer) -> Iterator[OptionError]:
    cache_names = sorted({cache.name_in_file for cache in spec.of_kind("cache")})
    chosen_name = AppOptions.of(layer).cache
    if chosen_name and chosen_name not in (*cache_names, NO_CACHE):
        hint = f"write {' or '.join(cache_names)}" if cache_names else "add one under `layers`, or remove this option"
        yield "cache", f"there is no cache {quote_input(chosen_name)}", hint


def _check_domains(spec: Spec, layer: Layer) -> Iterator[OptionError]:
    """Refuse domains and paths that do not lead to exactly one application."""
    options = AppOptions.of(layer)
    if options.clients:
        if options.sticky:
            yield "sticky", "an internal service has no visitors", "remove `sticky`, or use `single: true`"
        if options.concurrency:
            yield "concurrency", "an internal service has no visitors", "remove `concurrency`"
        return
    other_apps = [other for other in spec.of_kind("app") if other != layer and not AppOptions.of(other).clients]
    if not options.domains and (other_apps or options.path):
        reason = "several applications can only be told apart by domain" if other_apps else "`path` requires a domain"
        message = f"layer {layer.name} has no domains: {reason}"
        yield "", message, f"for example `domains: [{layer.name}.example.org]`"
    owner_by_route = {
        (name, AppOptions.of(other).path): other.name for other in other_apps for name in AppOptions.of(other).domains
    }
    for name in options.domains:
        owner = owner_by_route.get((name, options.path), "")
        if owner:
            conflict = f"{name}{options.path} is already routed to layer {owner}"
            yield "domains", conflict, "choose another domain, or set a different `path`"
