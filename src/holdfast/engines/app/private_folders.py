"""Decide which writable folders in a PHP site's document root are closed to visitors."""

import posixpath
import re
from collections.abc import Iterator

from holdfast.config.new_defaults import NewDefault
from holdfast.config.spec import Layer, Spec
from holdfast.engines.app.spec import AppOptions, current_release
from holdfast.engines.app.writable import code_mounts

# Paths below a document root that hold pictures and other files for visitors. Names such as `files` or `attachments`
# are missing on purpose: many programs check a visitor's permission before they send a file from there.
_UPLOAD_FOLDER = re.compile(
    r"(uploads?|media|images|img|photos|pictures|gallery|avatars|thumbnails?|fileadmin|typo3temp|sites/[^/]+/files"
    r"|(.*/)?wp-content/(uploads|uploads-webpc|blogs\.dir|gallery|cache|et-cache|litespeed|fonts|languages))(/.*)?"
)


def is_private_by_default(path: str, root: str) -> bool:
    """Return whether a writable folder lies inside the document root, and is not known for uploads."""
    served_path = posixpath.relpath(f"/{path}", f"/{root}")
    return served_path.partition("/")[0] not in (".", "..") and not _UPLOAD_FOLDER.fullmatch(served_path)


def private_folders(spec: Spec, layer: Layer) -> dict[str, str]:
    """Return the path of each folder that is closed to visitors, by the entry that would open it under ``public``."""
    options, release = AppOptions.of(layer), current_release(layer)
    if not options.php:
        return {}
    code_root = options.php if options.package else release
    paths = {path.removeprefix(f"{code_root}/"): path for _, path in code_mounts(spec, layer, release)}
    paths |= {path: path for path in options.writable}
    root = posixpath.join(release, options.php)
    return {
        entry: path
        for entry, path in paths.items()
        if entry not in options.public and is_private_by_default(path, root)
    }


def new_defaults(spec: Spec, layer: Layer) -> Iterator[NewDefault]:
    """Name the folders that visitors could read before version 2.0."""
    if "public" not in layer.options.model_fields_set and (folders := ", ".join(private_folders(spec, layer))):
        yield NewDefault(
            f"these folders of {layer.name} are closed to visitors: {folders}",
            "pictures and downloads in them answer 403; the site's own code still reads them",
            f"layers.{layer.name}.public: [{folders}]",
        )
