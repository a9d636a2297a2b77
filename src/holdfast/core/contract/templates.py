"""Load the texts in a component's folder: templates, programs that are copied to servers verbatim, and tables."""

import shlex
import sys
from contextlib import suppress
from functools import cache
from importlib.resources import files
from pathlib import Path

from jinja2 import BytecodeCache, Environment, PackageLoader, StrictUndefined, Template
from jinja2.bccache import Bucket

from holdfast.common import quoting

MANAGED_HEADER = "# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.\n"


class _TemplateCache(BytecodeCache):
    """A cache of compiled templates in ``__pycache__``, because every command needs about a hundred templates.

    If that folder is not writable, as in a system-wide installation, templates are compiled on every run.
    """

    def __init__(self, package: str) -> None:
        self._folder = Path(str(files(package))) / "__pycache__"

    def load_bytecode(self, bucket: Bucket) -> None:
        """Load cached bytecode. The bucket itself checks that it matches the template and the interpreter."""
        with suppress(OSError, EOFError, ValueError, TypeError), self._file(bucket).open("rb") as file:
            bucket.load_bytecode(file)

    def dump_bytecode(self, bucket: Bucket) -> None:
        """Store bytecode atomically, because other processes may be reading the file."""
        file = self._file(bucket)
        temporary_file = file.with_name(f"{file.name}.{id(bucket)}")
        with suppress(OSError):
            self._folder.mkdir(exist_ok=True)
            temporary_file.write_bytes(bucket.bytecode_to_string())
            temporary_file.replace(file)

    def _file(self, bucket: Bucket) -> Path:
        return self._folder / f"{bucket.key}.{sys.implementation.cache_tag}.j2c"


@cache
def _environment(package: str) -> Environment:
    # Configuration files, not HTML: nothing is escaped, and a missing name is an error.
    environment = Environment(  # noqa: S701
        loader=PackageLoader(package),
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
        auto_reload=False,
        bytecode_cache=_TemplateCache(package),
    )
    environment.filters["sh"] = shlex.quote
    environment.globals["as_root"] = quoting.AS_ROOT
    return environment


@cache
def _load_template(package: str, name: str) -> Template:
    template = _environment(package).get_template(name)
    # Jinja copies the globals for every rendering. Copying a dict is much faster than copying Jinja's ChainMap.
    template.globals = dict(template.globals)
    return template


def render(package: str, template: str, **values: object) -> str:
    """Render ``templates/TEMPLATE`` of a component's package. Raises jinja2.UndefinedError for a missing name."""
    return _load_template(package, template).render(**values)


@cache
def program_source(package: str, name: str) -> str:
    """Return ``service/NAME.py`` of a package, with `MANAGED_HEADER`. Raises OSError if there is none.

    This is for the few modules that run on servers without being part of Holdfast's program
    (`core/contract/programs.py`).
    """
    return MANAGED_HEADER + (files(package) / "service" / f"{name}.py").read_text()


@cache
def read_table(package: str, name: str) -> tuple[str, ...]:
    """Return the lines of ``NAME.txt`` of a component's package. Raises OSError when there is none."""
    return tuple((files(package) / f"{name}.txt").read_text().splitlines())
