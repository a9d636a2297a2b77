"""Work out how to install an application from the files in its source directory."""

import json
import re
import shlex
import tomllib
from collections.abc import Callable, Sequence
from typing import Any

from holdfast.common.debian import Debian
from holdfast.config.fields import quote_input
from holdfast.config.shell_lines import is_compound
from holdfast.config.sources.recipe import Recipe
from holdfast.config.spec import Layer
from holdfast.engines.app.composer import extension_packages
from holdfast.engines.app.containers import container_recipe
from holdfast.engines.app.environment import REFERENCE
from holdfast.engines.app.php import EXTENSIONS
from holdfast.engines.app.requirements import is_manifest, read_manifest, requirement_name
from holdfast.engines.app.spec import AppOptions, install_dir

# The folders that hold the programs of the application's dependencies.
DEPENDENCY_BIN_DIRS = (".venv/bin", "node_modules/.bin")
# The major and minor version of Node in each release of Debian.
NODE_VERSIONS = {Debian.TRIXIE: (20, 19), Debian.FORKY: (24, 21)}
NODE_REMEDY = (
    "run it in an `image` with a newer Node (docs/how-to/containers.md#a-newer-node), "
    "or lower `engines.node` if Debian's version is enough"
)
# Returns the text of a file in the source directory, or "" if it does not exist.
FileReader = Callable[[str], str]
# Lines of a requirements file that include another one.
_INCLUDE = re.compile(r"^\s*(?:-r|-c|--requirement|--constraint)[ =]\s*(\S+)", re.MULTILINE)
_CREATE_VENV = "python3 -m venv --system-site-packages .venv"
_PIP_INSTALL = ".venv/bin/pip install --no-input --disable-pip-version-check"
_COMPOSER_INSTALL = "composer install --no-dev --no-interaction --no-progress --optimize-autoloader"


def recipe(layer: Layer, debian: Debian, read_file: FileReader) -> Recipe | None:
    """Return the recipe (packages and commands) that builds a release, or None if the source needs no build.

    Raises ValueError for a file that cannot be parsed; the message begins with the file's name.
    """
    options = AppOptions.of(layer)
    if options.image:
        return container_recipe(layer, read_file)
    languages = _find_language_recipes(options, debian, read_file) if options.install else []
    commands = options.build
    has_composer = any("composer" in language.packages for language in languages)
    required_extensions = extension_packages(read_file) if options.php or has_composer else ()
    if not languages and not commands:
        return Recipe(install_dir(layer), runtime_packages=required_extensions) if required_extensions else None
    language_packages = [name for language in languages for name in language.packages]
    # The build gets the servers' PHP extensions, because Composer refuses dependencies that need a missing one.
    php_extensions = (*(EXTENSIONS if options.php else ()), *required_extensions)
    return Recipe(
        home=install_dir(layer),
        packages=tuple(sorted({*options.packages, *options.build_packages, *language_packages, *php_extensions})),
        install=tuple(command for language in languages for command in language.install),
        inputs={name: text for language in languages for name, text in language.inputs.items()},
        finish=(*(command for language in languages for command in language.finish), *commands),
        # Leave out variables that refer to a secret or to a database: the build must have access to neither.
        environment={name: text for name, text in options.environment.items() if not REFERENCE.search(text)},
        secrets=options.build_secrets,
        what=", ".join((*(language.what for language in languages), *commands)),
        runtime_packages=(
            *(name for language in languages for name in language.runtime_packages),
            *required_extensions,
        ),
        obstacle="".join(language.obstacle for language in languages),
    )


def _find_language_recipes(options: AppOptions, debian: Debian, read_file: FileReader) -> list[Recipe]:
    python = (
        _listed_python_recipe(options.requirements, read_file) if options.requirements else _python_recipe(read_file)
    )
    recipes = (python, _node_recipe(debian, read_file), _composer_recipe(read_file))
    return [language for language in recipes if language]


def _python_recipe(read_file: FileReader) -> Recipe | None:
    """Return the recipe for Python, or None if the source declares no Python dependencies.

    The venv can import the Python packages that Debian has installed, so pip need not install those again.
    """
    if text := read_file("requirements.txt"):
        manifest, inputs = "requirements.txt", _read_requirements(text, read_file)
    elif requirements := _project_dependencies(read_file("pyproject.toml")):
        manifest = "pyproject.toml"
        inputs = {"requirements.txt": "".join(f"{requirement}\n" for requirement in requirements)}
    else:
        return None
    install = (_CREATE_VENV, f"{_PIP_INSTALL} -r requirements.txt")
    return Recipe(home="", packages=("python3-venv",), install=install, inputs=inputs, what=manifest)


def _listed_python_recipe(entries: Sequence[str], read_file: FileReader) -> Recipe:
    """Return the recipe for the option ``requirements``. It lists files and packages; packages take precedence."""
    manifests = [entry for entry in entries if is_manifest(entry)]
    overrides = [entry for entry in entries if not is_manifest(entry)]
    replaced_names = set(map(requirement_name, overrides))
    lines = [line for manifest in manifests for line in read_manifest(manifest, read_file)]
    kept_lines = "".join(f"{line}\n" for line in lines if requirement_name(line) not in replaced_names)
    pip_command = f"{_PIP_INSTALL} -r requirements.txt"
    # Many old packages come as source only, and today's setuptools cannot build them. So if pip fails, it runs again
    # with an older setuptools. Older versions of pip read the first variable, and newer versions the second.
    old_tools = 'PIP_CONSTRAINT="$PWD/old-tools.txt" PIP_BUILD_CONSTRAINT="$PWD/old-tools.txt"'
    install = [_CREATE_VENV, f"{pip_command} || {old_tools} {pip_command}"]
    if overrides:
        # Overrides are installed separately: they have no hashes, and pip refuses to mix them with hashed lines.
        install.append(f"{_PIP_INSTALL} {shlex.join(overrides)}")
    return Recipe(
        home="",
        packages=("python3-venv",),
        install=tuple(install),
        inputs={"requirements.txt": kept_lines, "old-tools.txt": "setuptools<70\n"},
        what=", ".join(manifests) or "requirements",
    )


def _read_requirements(text: str, read_file: FileReader) -> dict[str, str]:
    """Return the texts of requirements.txt and its included files, by name. Files outside the source are skipped."""
    contents, pending = {"requirements.txt": text}, _INCLUDE.findall(text)
    while pending:
        name = pending.pop()
        is_inside = not name.startswith("/") and ".." not in name.split("/")
        if is_inside and name not in contents and (included := read_file(name)):
            contents[name] = included
            pending += _INCLUDE.findall(included)
    return contents


def _project_dependencies(text: str) -> list[str]:
    """Return the dependencies that a pyproject.toml declares."""
    try:
        dependencies: list[str] = tomllib.loads(text).get("project", {}).get("dependencies", [])
    except (tomllib.TOMLDecodeError, AttributeError) as error:
        raise ValueError(f"pyproject.toml: {error}") from None
    return dependencies


def _node_recipe(debian: Debian, read_file: FileReader) -> Recipe | None:
    text = read_file("package.json")
    if not text:
        return None
    try:
        package: dict[str, Any] = json.loads(text)
        has_build = "build" in package.get("scripts", {})
    except (ValueError, AttributeError, TypeError) as error:
        raise ValueError(f"package.json: {error}") from None
    names = ("package.json", "package-lock.json", ".npmrc")
    inputs = {name: content for name in names if (content := read_file(name))}
    install = "npm ci --no-fund" if "package-lock.json" in inputs else "npm install --no-fund"
    # In a release, node_modules is a link to a separate folder with only the production dependencies. `npm run build`
    # also needs the development tools, so the link is first replaced with a complete installation.
    finish = ("rm -f node_modules", install, "npm run build") if has_build else ()
    conflict = node_version_conflict(text, debian)
    return Recipe(
        home="",
        packages=("npm",),
        install=(f"{install} --omit=dev",),
        inputs=inputs,
        finish=finish,
        what="package.json",
        runtime_packages=("nodejs",),
        obstacle=f"{conflict}: {NODE_REMEDY}" if conflict else "",
    )


def node_version_conflict(package_json: str, debian: Debian) -> str:
    """Return a message if ``engines`` in the text of a package.json asks for a newer Node than Debian's, else "".

    Upper limits such as 18.x are ignored: they are often outdated, and npm does not enforce them either.
    """
    major, minor = NODE_VERSIONS[debian]
    try:
        package = json.loads(package_json)
        wanted = str(package["engines"]["node"])
        lowest_version = min(map(_lowest_version, wanted.split("||")))
        # The npm package "node" holds a Node of its own, which comes first in PATH.
        bundles_node = "node" in package.get("dependencies", {})
        if bundles_node or lowest_version <= (major, minor):
            return ""
    except (ValueError, LookupError, TypeError):
        return ""
    return f"package.json asks for Node {quote_input(wanted)}, but Debian has {major}.{minor}"


def _lowest_version(version_range: str) -> tuple[int, int]:
    """Return the lowest major and minor version that an npm range without || allows."""
    bounds = re.findall(r"([<>]?=?)\s*v?(\d+)(?:\.(\d+))?\S*", version_range.partition(" - ")[0])
    versions = []
    for operator, major, minor in bounds:
        if operator == ">" and not minor:
            # ">20" means 21 or later.
            versions.append((int(major) + 1, 0))
        elif "<" not in operator:
            versions.append((int(major), int(minor or 0)))
    return max(versions, default=(0, 0))


def _composer_recipe(read_file: FileReader) -> Recipe | None:
    """Return the recipe for Composer, if the source needs one.

    A source that has vendor/ but no composer.lock is left as it is, because Composer would upgrade its packages.
    """
    is_vendored = read_file("vendor/autoload.php") and not read_file("composer.lock")
    if is_vendored or not read_file("composer.json"):
        return None
    return Recipe(home="", packages=("composer",), finish=(_COMPOSER_INSTALL,), what="composer.json")


def interpreter_packages(command: str) -> tuple[str, ...]:
    """Return the Debian package of each known interpreter that a command starts."""
    packages = {"node": "nodejs", "npm": "npm", "npx": "npm", "php": "php-cli"}
    words = shlex.split(command)
    return tuple(packages[word] for word in (words if is_compound(command) else words[:1]) if word in packages)
