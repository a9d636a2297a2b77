"""Refuse to deploy an application that would lose data or fall to a stranger, unless the cluster file chooses that.

Only `holdfast check` and plans fail on these problems, so a running cluster can still be inspected and restored.
"""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from holdfast.config.errors import SourceError, SpecError
from holdfast.config.load import check_encodings, cluster_text, folder_of, tree_of
from holdfast.config.parse import locate_problems
from holdfast.config.sources.project_folder import LINK_MODE, ProjectFolder, read_head
from holdfast.config.sources.tree import Tree
from holdfast.config.spec import LAB_COPY_HEADING, Spec
from holdfast.core.design.design import Design


def refuse_unsafe_applications(file: Path, design: Design) -> None:
    """Raise SpecError with the ``refusals`` of all applications, and of the layers that they use."""
    spec = design.spec
    if file.is_file() and cluster_text(file).startswith(LAB_COPY_HEADING):
        # A copy lacks the original's records, and no stranger reaches a lab.
        spec = replace(spec, settled_apps=tuple(spec.layers))
    problems = [
        problem
        for layer in spec.of_kind("app")
        for problem in design.components[design.member_name_for(layer.name)].releases.refusals(
            spec, layer, read_source_tree(file, spec, layer.name) or Tree((), lambda _name: "")
        )
    ]
    problems += dict.fromkeys(
        problem
        for member, context in design.contexts.items()
        for problem in design.components[member.component].rules.refusals(context.spec, context.layer)
    )
    problems += check_encodings(file, spec, design.registry)
    if problems:
        raise SpecError(locate_problems(cluster_text(file), str(file), problems))


def read_source_tree(file: Path, spec: Spec, layer: str) -> Tree | None:
    """Return the files of a layer's source directory; None if it has none on this computer."""
    # The source directory may be missing: once a release exists, this computer no longer needs the directory.
    with suppress(SourceError, OSError):
        if source := spec.sources.get(layer):
            entries = tree_of(file, spec, source)
            files = {name: path for name, path, mode in entries if mode != LINK_MODE}
            link_paths = tuple(path for path, _, mode in entries if mode == LINK_MODE)
            return Tree(tuple(files), partial(_read, folder_of(file, spec, source), files), link_paths)
    return None


def _read(folder: ProjectFolder, listed_files: Mapping[str, Path], name: str) -> str:
    # A listed file is known to belong to the release. Resolving its path again would take longer than reading it.
    return read_head(listed_files[name]) if name in listed_files else folder.read(name)
