"""What the files of an application's directory say about how it is installed."""

import json
import re
import shlex
import tomllib
from collections.abc import Callable
from typing import Any

from holdfast.components.app.containers import container_recipe
from holdfast.components.app.php import EXTENSIONS
from holdfast.components.app.spec import AppOptions, home
from holdfast.model.recipe import Recipe
from holdfast.model.spec import Layer

# Where programs are that came with what the application depends on.
INSTALLED = (".venv/bin", "node_modules/.bin")
# The text of a file in the directory, "" when there is none.
Read = Callable[[str], str]
# Lines of a requirements file that name another one.
_FURTHER = re.compile(r"^\s*(?:-r|-c|--requirement|--constraint)[ =]\s*(\S+)", re.MULTILINE)
_PIP = ".venv/bin/pip install --no-input --disable-pip-version-check -r requirements.txt"
_COMPOSER = "composer install --no-dev --no-interaction --no-progress --optimize-autoloader"


def recipe(layer: Layer, read: Read) -> Recipe | None:
    """Return how a release is made; None when the directory is one as it is.

    Raises ValueError for a file that cannot be understood; its message begins with the file's name.
    """
    options = AppOptions.of(layer)
    if options.image:
        return container_recipe(layer, read)
    found = [each for each in (_python(read), _node(read), _composer(read)) if each] if options.install else []
    commands, tools = options.build, [name for each in found for name in each.packages]
    if not found and not commands:
        return None
    return Recipe(
        home=home(layer),
        # Composer refuses what would miss an extension on the servers.
        packages=tuple(
            sorted({*options.packages, *options.build_packages, *tools, *(EXTENSIONS if options.php else ())})
        ),
        install=tuple(command for each in found for command in each.install),
        inputs={name: text for each in found for name, text in each.inputs.items()},
        finish=(*(command for each in found for command in each.finish), *commands),
        environment=options.environment,
        secrets=options.build_secrets,
        what=", ".join((*(each.what for each in found), *commands)),
    )


def _python(read: Read) -> Recipe | None:
    """Debian's own packages stay visible, so that nothing is installed twice."""
    if text := read("requirements.txt"):
        what, inputs = "requirements.txt", _requirements(text, read)
    elif needed := _project(read("pyproject.toml")):
        what, inputs = "pyproject.toml", {"requirements.txt": "".join(f"{each}\n" for each in needed)}
    else:
        return None
    install = ("python3 -m venv --system-site-packages .venv", _PIP)
    return Recipe("", ("python3-venv",), install, inputs, what=what)


def _requirements(text: str, read: Read) -> dict[str, str]:
    """Return a file of requirements and those that it names, also by way of others, as far as they lie beside it."""
    found, left = {"requirements.txt": text}, _FURTHER.findall(text)
    while left:
        name = left.pop()
        if name not in found and not name.startswith("/") and ".." not in name.split("/") and (own := read(name)):
            found[name] = own
            left += _FURTHER.findall(own)
    return found


def _project(text: str) -> list[str]:
    """Return what a Python project says that it needs."""
    try:
        found: list[str] = tomllib.loads(text).get("project", {}).get("dependencies", [])
    except tomllib.TOMLDecodeError as error:
        raise ValueError(f"pyproject.toml: {error}") from None
    return found


def _node(read: Read) -> Recipe | None:
    text = read("package.json")
    if not text:
        return None
    try:
        package: dict[str, Any] = json.loads(text)
    except ValueError as error:
        raise ValueError(f"package.json: {error}") from None
    names = ("package.json", "package-lock.json", ".npmrc")
    inputs = {name: own for name in names if (own := read(name))}
    install = "npm ci --no-fund" if "package-lock.json" in inputs else "npm install --no-fund"
    # Tools for building are not for the servers: a build gets its own copy of everything.
    builds = "build" in package.get("scripts", {})
    finish = ("rm -f node_modules", install, "npm run build") if builds else ()
    return Recipe("", ("npm",), (f"{install} --omit=dev",), inputs, finish, what="package.json")


def _composer(read: Read) -> Recipe | None:
    """What its makers ship whole is taken as it is: without a lock, composer would look for newer versions."""
    if read("vendor/autoload.php") and not read("composer.lock"):
        return None
    return Recipe("", ("composer",), finish=(_COMPOSER,), what="composer.json") if read("composer.json") else None


def interpreter(command: str) -> tuple[str, ...]:
    """Return the Debian package of the program that a command begins with, if it is a language."""
    known = {"node": "nodejs", "npm": "npm", "npx": "npm", "php": "php-cli"}
    return tuple(known[word] for word in shlex.split(command)[:1] if word in known)
