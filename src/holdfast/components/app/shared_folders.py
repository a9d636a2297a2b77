"""How an application gets to its shared folders, and brings along the files that a host had for itself."""

from collections.abc import Iterator
from itertools import chain

from holdfast.components.app.spec import called, state
from holdfast.model.component import Context
from holdfast.model.folders import shared
from holdfast.model.parts import File, Part, Step
from holdfast.model.programs import LIBRARY
from holdfast.model.templates import program, render

# So long a start may make no progress that copies a host's files into a shared folder.
MERGE_STALL_S = 3600
# The application can keep its note, or stop the program that reads it. Neither may fail a run, so an attempt counts
# as done for a minute, by a mark of root's ($0).
_TELL = 'timeout -s KILL 20 "$@"; touch "$0"'
_NOTHING_TO_TELL = 'for own; do [ ! -f "$own.untold" ] || find "$0" -mmin -1 2>/dev/null | grep -q . || exit 1; done'


def shared_program(context: Context) -> str:
    """Return the program that waits for the shared folders of an application, "" when it names none."""
    return f"{LIBRARY}/{called(context.layer)}-folders" if _places(context) else ""


def shared_parts(context: Context) -> Iterator[Part]:
    """Yield the programs for shared folders, if there are any, and the step that tells what they have copied."""
    layer, places = context.layer, _places(context)
    if not places:
        return
    words = {"name": called(layer), "sites": bool(context.spec.sites)}
    text = render(__package__, "folders.sh.j2", folders=places.items(), **words)
    yield File(_sharing(context), program(__package__, "sharing"), mode=0o755)
    # It belongs to no unit: `before_release` needs it before any unit changes.
    yield File(shared_program(context), text, mode=0o755)
    mark = f"/run/holdfast-{called(layer)}.told"
    tell = ("sh", "-c", _TELL, mark, *_as_user(context, "tell", *places))
    unless = ("sh", "-c", _NOTHING_TO_TELL, mark, *places)
    yield Step(f"tell which files of {layer.name} are shared now", tell, unless)


def can_share(context: Context) -> tuple[str, ...]:
    """Return the command that refuses, while the application still runs, what must not be shared; () for none."""
    places = _places(context)
    return _as_user(context, "check", *chain(*places.items())) if places else ()


def merge_command(context: Context) -> str:
    """Return the command that shares what a host had for itself, while the application is stopped."""
    return " ".join((_sharing(context), "merge", *chain(*_places(context).items())))


def _places(context: Context) -> dict[str, str]:
    """Return where the application looks for each shared folder, and where that is."""
    return {f"{state(context.layer)}/{name}": where for name, where in shared(context.spec, context.layer).items()}


def _sharing(context: Context) -> str:
    return f"{LIBRARY}/{called(context.layer)}-sharing"


def _as_user(context: Context, *words: str) -> tuple[str, ...]:
    user = called(context.layer)
    return ("setpriv", f"--reuid={user}", f"--regid={user}", "--clear-groups", _sharing(context), *words)
