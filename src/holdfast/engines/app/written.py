"""Infer from a PHP site's file names which folders it writes to."""

import re
from collections.abc import Collection

PAGE_CACHE = "wp-content/cache"
# Maps a file that identifies a program, such as WordPress, to the folders that this program writes to.
_FOLDERS_BY_MARKER = {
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
# Matches any file in a folder that a WordPress plugin created, and a document or image in a folder such as "uploads".
_WRITTEN_FILE = re.compile(
    r"(wp-content/(?:ai1wm-backups|blogs\.dir|cache|et-cache|gallery|litespeed|updraft|uploads-webpc|wflogs))/"
    r"|((?:[^/]+/)??(?:attachments|uploads?|userfiles))/.*\.(?i:docx?|jpe?g|pdf|png|webp)$"
)


def written_folders(names: Collection[str], root: str = ".") -> tuple[str, ...]:
    """Return the folders that the site writes to, sorted. The option ``files`` should list them.

    ``names`` are the paths of all files in the source, and ``root`` is the document root within the source.
    """
    all_names, folders = set(names), set[str]()
    # The program may be at the top of the source, or in the document root.
    prefixes = [""] if root == "." else ["", f"{root}/"]
    for prefix in prefixes:
        for marker, program_folders in _FOLDERS_BY_MARKER.items():
            if prefix + marker in all_names:
                folders.update(prefix + folder for folder in program_folders)
        matches = (_WRITTEN_FILE.match(name, len(prefix)) for name in names if name.startswith(prefix))
        folders.update(prefix + (match[1] or match[2]) for match in matches if match)
    nested_folders = {folder for folder in folders for outer in folders if folder.startswith(f"{outer}/")}
    return tuple(sorted(folders - nested_folders))
