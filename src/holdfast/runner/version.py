"""Which Holdfast may change a cluster: the version that applied it last, or a newer one."""

import re

from holdfast import __version__
from holdfast.runner.errors import RunError


def refuse_newer(host: str, applied_by: str) -> None:
    """Raise RunError when a newer Holdfast has applied a host. ``applied_by`` is empty when none has said so.

    This one would put back older programs, and remove what it does not know.
    """
    if _numbers(applied_by) > _numbers(__version__):
        raise RunError(
            f"{host} was last applied by Holdfast {applied_by}, and this is {__version__}: "
            f"install {applied_by} or newer. Nothing was changed"
        )


def _numbers(version: str) -> tuple[int, ...]:
    return tuple(int(each) for each in re.findall(r"\d+", version)[:3])
