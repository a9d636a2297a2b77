"""The record of the applications' stores in the operator's folder, and the refusal that is based on it."""

from pathlib import Path

from holdfast.config.errors import SpecError
from holdfast.config.load import cluster_text
from holdfast.config.parse import locate_problems
from holdfast.core.contract.hooks.stores import Store
from holdfast.core.errors import RunError
from holdfast.core.stores.comparison import StoreComparison
from holdfast.host import files, records
from holdfast.state.copies import STORES
from holdfast.state.folder import claim


def read_stores(folder: Path) -> tuple[Store, ...] | None:
    """Return the recorded stores; None until an apply of version 2.1 or later has finished. Raises RunError."""
    try:
        return records.parse(tuple[Store, ...], (folder / STORES).read_text())
    except FileNotFoundError:
        return None
    except (OSError, ValueError) as error:
        raise RunError(f"{folder / STORES} cannot be read ({error}): fetch it again with holdfast join") from error


def write_stores(folder: Path, stores: tuple[Store, ...]) -> None:
    """Write the record atomically."""
    claim(folder)
    files.replace(folder.resolve() / STORES, records.to_json(stores) + "\n", 0o600)


def refuse_empty_starts(file: Path, comparison: StoreComparison) -> None:
    """Raise SpecError if an application would start on empty data beside its old data."""
    if problems := list(comparison.find_problems()):
        raise SpecError(locate_problems(cluster_text(file), str(file), problems))
