"""Refuse to deploy an application that would lose data, unless the cluster file chooses that.

Only `holdfast check` and plans fail on these problems, so a running cluster can still be inspected and restored.
"""

from contextlib import suppress
from functools import partial
from pathlib import Path

from holdfast.design.design import Design
from holdfast.design.errors import SourceError, SpecError
from holdfast.design.load import LINK_MODE, MAX_FILE_BYTES, cluster_text, tree_of
from holdfast.design.parse import locate_problems
from holdfast.model.spec import Spec
from holdfast.model.tree import Tree


def refuse_unsafe_applications(file: Path, design: Design) -> None:
    """Raise SpecError with the ``refusals`` of all applications."""
    spec = design.spec
    problems = [
        problem
        for layer in spec.of_kind("app")
        for problem in design.components[design.member_name_for(layer.name)].releases.refusals(
            spec, layer, read_source_tree(file, spec, layer.name) or Tree((), lambda _name: "")
        )
    ]
    if problems:
        raise SpecError(locate_problems(cluster_text(file), str(file), problems))


def read_source_tree(file: Path, spec: Spec, layer: str) -> Tree | None:
    """Return the files of a layer's source directory; None if it has none on this computer."""
    # The source directory may be missing: once a release exists, this computer no longer needs the directory.
    with suppress(SourceError, OSError):
        if source := spec.sources.get(layer):
            entries = tree_of(file, spec, source)
            file_paths = tuple(path for path, _, mode in entries if mode != LINK_MODE)
            link_paths = tuple(path for path, _, mode in entries if mode == LINK_MODE)
            return Tree(file_paths, partial(_read_head, file.resolve().parent / source.path), link_paths)
    return None


def _read_head(root: Path, name: str) -> str:
    """Return the first MAX_FILE_BYTES of a file as text, or "" if it cannot be read."""
    with suppress(OSError), (root / name).open("rb") as stream:
        return stream.read(MAX_FILE_BYTES).decode(errors="replace")
    return ""
