"""The list of everything that a translation leaves out or changes."""

from dataclasses import dataclass, field


@dataclass(slots=True)
class Report:
    """Maps each reason to its places in the Compose file, such as "web.ports". No value of a variable belongs here.

    ``obstacles`` keep a service from working until the user resolves them. ``notes`` may or may not matter.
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
