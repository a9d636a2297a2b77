"""What becomes of a cache when the database of its application is restored."""

from collections.abc import Iterator
from typing import Literal

from pydantic import Field

from holdfast.config.new_defaults import NewDefault
from holdfast.config.spec import Layer, Options, Spec


class CacheOptions(Options):
    """Options common to all cache engines."""

    on_restore: Literal["empty", "keep"] | None = Field(
        default=None,
        description="Whether a restore of the whole database empties this cache, whose logins and jobs may refer to "
        "rows that are gone. By default it does; Valkey's keys are saved first, and `restore --undo` loads them.",
    )


def restore_defaults(spec: Spec, layer: Layer) -> Iterator[NewDefault]:
    """Name the emptying of a cache by a restore, if the file leaves that to the default."""
    had_backups = spec.of_kind("backup") and "layers.backup" not in spec.implied
    if had_backups and spec.of_kind("database") and not CacheOptions.of(layer).on_restore:
        change = f"a restore of the database empties {layer.name_in_file}"
        effect = "everybody then logs in again, and waiting jobs are dropped with the rows that they refer to"
        yield NewDefault(change, effect, f"layers.{layer.name_in_file}.on_restore: keep")
