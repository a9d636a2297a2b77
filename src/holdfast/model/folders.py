"""Folders that are the same on all hosts of an application: where they are, and who owns what in them.

By its option ``files`` an application names the folders whose files it keeps. They are in the layer of kind
``files``, if there is one. Those that it marks as ``local`` are on each host's own disk.
"""

import re

from pydantic import Field

from holdfast.model.spec import Layer, Options, SiteOptions, Spec

# What is mounted lies in here. Nobody but root writes to this folder, so none of its names is ever a stranger's link.
ROOT = "/srv/files"
# The system users of applications have the same number on every host, for that is all a shared folder knows of an
# owner. Debian's tools give system users numbers from both ends of 100 to 999.
FIRST_NUMBER, NUMBERS = 400, 400
_SYSTEM_PATH = re.compile(
    r"/(boot|dev|etc|proc|sys|(usr/)?s?bin|var/(backups|log|spool))(/.*)?"
    r"|/(home(/[^/]+)?|opt|root|srv|tmp|usr(/[^/]+)?|var(/lib)?)?|.*/\.(aws|gnupg|kube|ssh)(/.*)?"
)


class SharedFolderOptions(Options):
    """Options of a layer of kind files that its applications must know."""

    write_behind: bool = Field(
        default=False,
        description="Collects small writes, which makes large uploads many times as fast. A failed write may then be "
        "reported only by `close`, so **every application must check that**, as Python and Node do. Not with PHP.",
    )


def mounted(folder: str) -> str:
    """Return where a layer of kind files is mounted."""
    return f"{ROOT}/{folder}"


def shared(spec: Spec, site: Layer) -> dict[str, str]:
    """Return the shared folders that an application names, as it writes them, and where its own part of each is."""
    named = site.options.shared_files(spec) if isinstance(site.options, SiteOptions) else {}
    # The folder that is called like the layer has the plain name; no name of a layer or folder has a plus sign.
    plain = next((each for each, layer in named.items() if each.rpartition("/")[2] == layer), "")
    return {
        each: f"{mounted(layer)}/{site.name}" + ("" if each == plain else f"+{each.replace('/', '+')}")
        for each, layer in named.items()
    }


def users(spec: Spec, folder: Layer) -> tuple[Layer, ...]:
    """Return the applications that have folders in a layer of kind files, sorted by name."""
    sites = (site for site in spec.layers.values() if isinstance(site.options, SiteOptions))
    return tuple(site for site in sites if folder.name in SiteOptions.of(site).shared_files(spec).values())


def owner(site: Layer) -> int:
    """Return the number of an application's system user. No other layer that comes or goes changes it."""
    return FIRST_NUMBER + site.number_below(NUMBERS)


def is_system_path(path: str) -> bool:
    """Tell whether an absolute path is part of an operating system, a whole home folder, or a user's keys."""
    return bool(_SYSTEM_PATH.fullmatch(path))
