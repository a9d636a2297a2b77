"""The features of a cluster file: the few choices that change which code runs. An absent layer is no feature."""

from collections.abc import Iterator
from enum import StrEnum
from itertools import combinations, product

from holdfast.config.options.storage import BackupOptions
from holdfast.config.spec import Layer, Spec
from holdfast.engines.app.spec import AppOptions

Pair = tuple[str, str]
# Features by factor. A file may have no feature of a factor, or several, such as two database engines.
Features = dict[str, list[str]]


class Runtime(StrEnum):
    """How an application runs."""

    PROGRAM = "program"
    PHP = "PHP"
    CONTAINER = "container"


def runtime_of(application: Layer) -> Runtime:
    """Return how an application runs."""
    options = AppOptions.of(application)
    return Runtime.CONTAINER if options.image else Runtime.PHP if options.php else Runtime.PROGRAM


def features_of(spec: Spec) -> Features:
    """Return the features of a file. The record stores their names, so a renamed feature counts as untested."""
    host_count = len(spec.by_site[0].hosts)
    network = "provider's address" if spec.edge.moved_by_provider else "private network"
    return {
        "database": sorted({layer.engine for layer in spec.of_kind("database")}),
        "application": sorted({runtime_of(layer).value for layer in spec.of_kind("app")}),
        "sites": ["two sites"] if spec.sites else [],
        "network": ["WireGuard" if spec.wireguard else network],
        "backups": sorted(set(_storage_kinds(spec))),
        "cache": sorted({layer.engine for layer in spec.of_kind("cache")}),
        "files": ["shared files"] if spec.of_kind("files") else [],
        "monitoring": [kind for kind in ("logs", "metrics") if spec.of_kind(kind)],
        "size": ["1-2 hosts" if host_count < 3 else "3 hosts" if host_count == 3 else "4+ hosts"],
    }


def _storage_kinds(spec: Spec) -> Iterator[str]:
    for layer in spec.of_kind("backup"):
        off_site = ["S3" if storage.s3 else "SFTP" for storage in BackupOptions.of(layer).to if storage.offsite]
        yield from off_site or ["backups on hosts"]


def feature_pairs(features: Features) -> list[Pair]:
    """Return all pairs of features that belong to different factors."""
    return [pair for first, second in combinations(features.values(), 2) for pair in product(first, second)]
