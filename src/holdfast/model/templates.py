"""The texts that ship inside a component's folder: templates, programs that go to servers as they are, tables."""

import sys
from contextlib import suppress
from functools import cache
from importlib.resources import files
from importlib.util import find_spec
from pathlib import Path
from pkgutil import iter_modules

from jinja2 import BytecodeCache, Environment, PackageLoader, StrictUndefined
from jinja2.bccache import Bucket

from holdfast.model import quoting

HEAD = "# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.\n"


class _Compiled(BytecodeCache):
    """Compiled templates, kept where Python keeps compiled modules: every command needs a hundred of them.

    Where nothing may be written, as in a copy that root installed for everybody, they are compiled each time.
    """

    def __init__(self, package: str) -> None:
        self._folder = Path(str(files(package))) / "__pycache__"

    def load_bytecode(self, bucket: Bucket) -> None:
        """Read what was kept; the bucket itself sees whether it fits template and program."""
        with suppress(OSError, EOFError, ValueError, TypeError), self._file(bucket).open("rb") as file:
            bucket.load_bytecode(file)

    def dump_bytecode(self, bucket: Bucket) -> None:
        """Keep a template; whole or not at all, as others may read it now."""
        file = self._file(bucket)
        fresh = file.with_name(f"{file.name}.{id(bucket)}")
        with suppress(OSError):
            self._folder.mkdir(exist_ok=True)
            fresh.write_bytes(bucket.bytecode_to_string())
            fresh.replace(file)

    def _file(self, bucket: Bucket) -> Path:
        return self._folder / f"{bucket.key}.{sys.implementation.cache_tag}.j2c"


@cache
def _environment(package: str) -> Environment:
    # Configuration files, not HTML: nothing is escaped, and a missing name is an error.
    found = Environment(  # noqa: S701
        loader=PackageLoader(package),
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
        auto_reload=False,
        bytecode_cache=_Compiled(package),
    )
    found.filters["sh"] = quoting.sh
    found.globals["as_root"] = quoting.AS_ROOT
    return found


def render(package: str, template: str, **values: object) -> str:
    """Render ``templates/TEMPLATE`` of a component's package. Raises jinja2.UndefinedError for a missing name."""
    return _environment(package).get_template(template).render(**values)


@cache
def program(package: str, name: str) -> str:
    """Return ``service/NAME.py`` of a component's package, with `HEAD`. Raises OSError when there is none."""
    text = (files(package) / "service" / f"{name}.py").read_text()
    return text.replace("\n", f"\n{HEAD}", 1) if text.startswith("#!") else HEAD + text


@cache
def module(name: str) -> str:
    """Return the text of a module that goes to servers as it is. Raises OSError when there is none."""
    found = find_spec(name)
    if found is None or found.origin is None:
        raise FileNotFoundError(f"there is no module {name}")
    return Path(found.origin).read_text()


@cache
def submodules(name: str) -> tuple[str, ...]:
    """Return the full names of the modules in a package; none if ``name`` is a plain module."""
    found = find_spec(name)
    folders = found.submodule_search_locations if found else None
    return tuple(f"{name}.{each.name}" for each in iter_modules(folders or ()))


@cache
def table(package: str, name: str) -> tuple[str, ...]:
    """Return the lines of ``NAME.txt`` of a component's package. Raises OSError when there is none."""
    return tuple((files(package) / f"{name}.txt").read_text().splitlines())
