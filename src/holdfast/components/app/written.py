"""Which folders a PHP site writes to, by the names of its files."""

import re
from collections.abc import Collection

PAGE_CACHE = "wp-content/cache"
# A file by which a program is known, and the folders that it writes to.
_PROGRAMS = {
    "wp-config.php": ("wp-content/uploads",),
    "wp-settings.php": ("wp-content/uploads",),
    "wp-content/advanced-cache.php": (PAGE_CACHE,),
    "administrator/manifests/files/joomla.xml": (
        "images",
        "cache",
        "tmp",
        "administrator/cache",
        "administrator/logs",
    ),
    "sites/default/settings.php": ("sites/default/files",),
    "config/defines.inc.php": ("img", "upload", "download", "var"),
    "doku.php": ("data",),
    "artisan": ("storage",),
    "app/ServiceProvider/DatabaseProvider.php": ("data",),
}
# A file in a folder that a plugin of WordPress has made, or in one whose name says what it is for.
_MADE = re.compile(
    r"(wp-content/(?:ai1wm-backups|blogs\.dir|cache|et-cache|gallery|litespeed|updraft|uploads-webpc|wflogs))/"
    r"|((?:[^/]+/)??(?:attachments|uploads?|userfiles))/.*\.(?i:docx?|jpe?g|pdf|png|webp)$"
)


def written_folders(names: Collection[str], root: str = ".") -> tuple[str, ...]:
    """Return the folders that belong under `files`, sorted. ``root``: the document root among the ``names``."""
    every, found = set(names), set[str]()
    for top in {"", "" if root == "." else f"{root}/"}:
        found |= {top + each for sign, folders in _PROGRAMS.items() if top + sign in every for each in folders}
        below = (_MADE.match(name, len(top)) for name in names if name.startswith(top))
        found |= {top + (each[1] or each[2]) for each in below if each}
    return tuple(sorted(each for each in found if not any(each.startswith(f"{other}/") for other in found)))
