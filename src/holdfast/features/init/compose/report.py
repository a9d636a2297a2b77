"""The report on everything that is left out or changed when a Compose file is translated into a cluster file."""

from dataclasses import dataclass, field


@dataclass(slots=True)
class Report:
    """The differences between a Compose file and its translation.

    Both fields map a reason to the places in the Compose file that it applies to, such as "web.ports". ``obstacles``
    keep a service from working until the user resolves them, and ``notes`` are for information.

    A reason must never quote the value of a variable, which may be a secret.
    """

    obstacles: dict[str, list[str]] = field(default_factory=dict)
    notes: dict[str, list[str]] = field(default_factory=dict)

    def add(self, place: str, reason: str, *, is_obstacle: bool = False) -> None:
        """Record why the key at ``place`` was not translated as it is written."""
        places = (self.obstacles if is_obstacle else self.notes).setdefault(reason, [])
        if place not in places:
            places.append(place)

    def lines(self) -> list[str]:
        """Return the report as text, with one line for each reason."""
        lines = []
        for heading, entries in (("Will not work as it is:", self.obstacles), ("Left out or changed:", self.notes)):
            if entries:
                lines += [heading, *(f"- {', '.join(places)}: {reason}" for reason, places in entries.items())]
        return lines
