"""What becomes of a cache when the database of its application is restored."""

from typing import Literal

from pydantic import Field

from holdfast.model.spec import Options


class CacheOptions(Options):
    """Options common to all cache engines."""

    on_restore: Literal["empty", "keep"] | None = Field(
        default=None,
        description="Whether a restore of the whole database empties this cache, whose logins and jobs may refer to "
        "rows that are gone. By default it does. For a cache that evicts nothing, the restore asks you to choose.",
    )

    @property
    def is_disposable(self) -> bool:
        """Whether the cache may lose entries at any time, so that it cannot be the only store of any data."""
        return True
