"""Folders that an application writes to, although they lie inside its read-only package or release.

A folder from the application's data is mounted over each of them, so the package or release stays unchanged.
"""

import re
from collections.abc import Iterator
from itertools import permutations

from holdfast.config.sources.recipe import release_directories
from holdfast.config.spec import Layer, Problem, Spec
from holdfast.engines.app.spec import AppOptions, app_data_dir, data_folder_path, install_dir

# Commands that run as root in the application's units see the mounts too. Mount points are therefore allowed only in
# directory trees that hold no programs or settings of the system.
ALLOWED_TREES = ("/usr/share", "/var/cache", "/var/lib", "/var/log", "/var/spool")
_SYSTEM_FOLDER = re.compile(r"(apt|dbus|debconf|dpkg|holdfast.*|journal|pam|private|python3?|systemd)")
# Arguments: the release's folder ($0), and the paths inside it that must not be symlinks.
_REFUSE_LINKS = """for path; do
    [ ! -L "$0/$path" ] || { echo "$path is a symbolic link in this release: files must name real folders"; exit 1; }
done"""


def writable_mounts(spec: Spec, layer: Layer) -> tuple[tuple[str, str], ...]:
    """Return a pair (source folder, mount point) for each writable path of a package.

    The listed path is the mount point. With ``files: [uploads]``, a path that ends in ``/uploads`` is mounted from
    the data folder ``uploads``. Any other path is mounted from a scratch folder, neither shared nor backed up.
    """
    entries = {path: _files_entry(layer, path) for path in _package_paths(layer)}
    data_mounts = ((data_folder_path(spec, layer, name), path) for path, name in entries.items() if name)
    return (*data_mounts, *scratch_folders(layer).items())


def scratch_folders(layer: Layer) -> dict[str, str]:
    """Return the mount point of each scratch folder. A scratch folder is neither shared nor backed up."""
    paths = (path for path in _package_paths(layer) if not _files_entry(layer, path))
    return {f"{app_data_dir(layer)}/writable/{path[1:].replace('/', '+')}": path for path in paths}


def folders_in_code(layer: Layer) -> tuple[str, ...]:
    """Return the entries of the option ``files`` that appear as folders in the application's code directory.

    That directory is the release, or the document root of a PHP package. A PHP site gets all entries, except those
    that ``writable`` mounts elsewhere: visitors could download their files. Others get the entries in ``writable``.
    """
    options = AppOptions.of(layer)
    if not options.php:
        return () if options.package else options.writable
    mounted_elsewhere = {_files_entry(layer, path) for path in options.writable}
    return tuple(folder for folder in options.files if folder != "." and folder not in mounted_elsewhere)


def code_mounts(spec: Spec, layer: Layer, release: str) -> tuple[tuple[str, str], ...]:
    """Return the data folders that appear in the code, each with its mount point in the release or package."""
    options = AppOptions.of(layer)
    code_root = options.php if options.package else release
    return tuple((data_folder_path(spec, layer, name), f"{code_root}/{name}") for name in folders_in_code(layer))


def paths_to_mount_points(layer: Layer) -> list[str]:
    """Return the mount points in a release and all their parent folders: "a/b" gives "a" and "a/b".

    None of them may be a symlink. A build could create one, and systemd would mount the folder at its target.
    """
    if AppOptions.of(layer).package:
        return []
    split_paths = [folder.split("/") for folder in folders_in_code(layer)]
    return sorted({"/".join(names[: depth + 1]) for names in split_paths for depth in range(len(names))})


def mount_point_check(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return a command that fails if one of `paths_to_mount_points` is a symlink; () if there are none.

    The check cannot be part of the unit, because systemd sets up the mounts before each of the unit's commands, even
    those that run as root.
    """
    source, paths = spec.sources.get(layer.name), paths_to_mount_points(layer)
    if source is None or not paths:
        return ()
    release_folder, _ = release_directories(install_dir(layer), source.digest)
    return ("sh", "-c", _REFUSE_LINKS, release_folder, *paths)


def _package_paths(layer: Layer) -> tuple[str, ...]:
    options = AppOptions.of(layer)
    return options.writable if options.package else ()


def _files_entry(layer: Layer, path: str) -> str:
    """Return the longest entry of the option ``files`` that ``path`` ends in, or "" if there is none."""
    return max((folder for folder in AppOptions.of(layer).files if path.endswith(f"/{folder}")), key=len, default="")


def _top_folder_in_tree(path: str) -> str:
    """Return a path's first folder below one of `ALLOWED_TREES` ("x" for /var/lib/x/y), or "" for other paths."""
    for tree in ALLOWED_TREES:
        if path.startswith(f"{tree}/"):
            return path.removeprefix(f"{tree}/").partition("/")[0]
    return ""


def _check_writable_source(layer: Layer) -> Iterator[Problem]:
    options, option_path = AppOptions.of(layer), ("layers", layer.name, "writable")
    if options.writable and (options.php or options.image):
        hint = "list its folders under `volumes`" if options.image else "list its folders under `files`"
        yield Problem(option_path, "`writable` does not apply to an image, or to PHP code from `source`", hint)
        return
    for folder in options.writable:
        if folder not in options.files:
            hint = "write its path inside the source, such as data, both here and under `files`"
            yield Problem(option_path, f"{folder} is not among the folders under `files`", hint)


def check_writable_paths(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse writable paths that do not belong to the package alone, or that overlap."""
    options, option_path = AppOptions.of(layer), ("layers", layer.name, "writable")
    if not options.package:
        yield from _check_writable_source(layer)
        return
    engines = tuple(other.engine for other in spec.layers.values() if other.kind != layer.kind)
    package_prefix = options.package.partition("-")[0]
    # Other services keep their data in /var/lib, so a document root there must also belong to the package.
    option_by_path = {options.php: "php"} if options.package and options.php.startswith("/var/lib/") else {}
    option_by_path |= dict.fromkeys(options.writable, "writable")
    allowed_trees = f"{', '.join(ALLOWED_TREES[:-1])} or {ALLOWED_TREES[-1]}"
    for path, option in option_by_path.items():
        name = _top_folder_in_tree(path)
        if not name.startswith(package_prefix) or name.startswith(engines) or _SYSTEM_FOLDER.fullmatch(name):
            hint = f"it must be in {allowed_trees}, in a folder named after the package"
            message = f"{path} does not belong to package {options.package} alone"
            yield Problem(("layers", layer.name, option), message, hint)
    # Paths that end in the same entry of ``files`` share a folder. A private path must not share with a public one.
    public_paths = [path for path in options.writable if options.php and path.startswith(f"{options.php}/")]
    public_by_entry = {_files_entry(layer, path): path for path in public_paths if _files_entry(layer, path)}
    for path in options.writable:
        if path not in public_paths and (public_path := public_by_entry.get(_files_entry(layer, path))):
            message = f"{path} and {public_path} would be the same folder, and visitors can read the second one"
            yield Problem(option_path, message, "add a longer entry to `files` that matches only one of them")
    # One writable folder must not lie inside another. The application could replace a part of the inner path with a
    # symlink, and root would then mount the inner folder wherever that symlink points.
    site_folders = [f"{options.php}/{folder}" for folder in folders_in_code(layer)]
    for outer, inner in permutations((*options.writable, *site_folders), 2):
        involves_option = outer in options.writable or inner in options.writable
        if involves_option and f"{inner}/".startswith(f"{outer}/"):
            yield Problem(option_path, f"{inner} is writable already, as part of {outer}", "name only one of them")
            return
