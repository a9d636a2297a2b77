"""The till for each runtime: its source folder, and the options that run it."""

import shutil
from pathlib import Path
from typing import Any

from holdfast.common.debian import STABLE
from holdfast.config.spec import Spec
from holdfast.host import files
from holdfast.testing.lab.computer import run
from scripts.soak.features import Runtime, runtime_of

_CODE_FOLDER = Path(__file__).with_name("till")
_DRIVERS = ("python3-psycopg", "python3-pymysql")
# The base image is part of the source, so no registry is needed and a replaced host can build it.
_BASE_ARCHIVE = "debian.tar"
_CONTAINERFILE = f"FROM scratch\nADD {_BASE_ARCHIVE} /\nWORKDIR /srv\nCOPY till.py edition ./\n"
_MMDEBSTRAP = (
    # Only unpacked, to keep it small.
    *("mmdebstrap", "--variant=extract", "--skip=output/dev"),
    # Without its C part, psycopg would need ldconfig to find libpq.
    f"--include=base-files,python3-psycopg-c,{','.join(_DRIVERS)}",
    # PyMySQL cannot be imported by a user without a name.
    '--extract-hook=echo root:x:0:0::/root: >"$1/etc/passwd" && echo root:x:0: >"$1/etc/group"',
    STABLE.codename,
)


def till_runtime(spec: Spec) -> Runtime:
    """Return the runtime of the file's first application, unless the till could not store uploads with it."""
    first_runtime = next(map(runtime_of, spec.of_kind("app")), Runtime.PROGRAM)
    return Runtime.PROGRAM if first_runtime is Runtime.CONTAINER and spec.of_kind("files") else first_runtime


def till_options(runtime: Runtime) -> dict[str, Any]:
    """Return the options that run a till and its worker."""
    if runtime is Runtime.PHP:
        return {"php": "public", "workers": {"ship": {"command": "php public/index.php", "single": True}}}
    return {
        **({"image": "Containerfile"} if runtime is Runtime.CONTAINER else {"packages": list(_DRIVERS)}),
        "command": "python3 till.py",
        "workers": {"ship": {"command": "python3 till.py ship", "single": True}},
    }


def write_code(source: Path, runtime: Runtime) -> None:
    """Write the source folder of a till, except for a container's base image."""
    source.mkdir(exist_ok=True)
    (source / "edition").touch()
    if runtime is Runtime.PHP:
        (source / "public").mkdir(exist_ok=True)
        shutil.copy(_CODE_FOLDER / "till.php", source / "public/index.php")
    else:
        shutil.copy(_CODE_FOLDER / "till.py", source)
    if runtime is Runtime.CONTAINER:
        (source / "Containerfile").write_text(_CONTAINERFILE)


def write_source(source: Path, runtime: Runtime) -> None:
    """Write the whole source folder of a till. Raises LabError."""
    write_code(source, runtime)
    if runtime is Runtime.CONTAINER and not (source / _BASE_ARCHIVE).exists():
        partial_file = source / f"draft-{_BASE_ARCHIVE}"
        run([*_MMDEBSTRAP, str(partial_file)])
        files.move(partial_file, source / _BASE_ARCHIVE)
