"""Member (``postgres@a``): one component on one host. All reports refer to members."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, order=True)
class Member:
    """One component on one host."""

    component: str
    host: str

    @property
    def name(self) -> str:
        """The display name, such as ``postgres@a``."""
        return f"{self.component}@{self.host}"
