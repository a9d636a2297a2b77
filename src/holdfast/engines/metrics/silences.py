"""Notes that the alert servers keep for the console: who has acknowledged an alert, and who has logged out.

A note is stored as a silence, because the servers replicate and expire those. It matches on a label that no alert
has, so it mutes nothing. A real silence would hide the end of its incident from the servers' log of notifications,
and the next incident would then count as already sent.
"""

from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime, timedelta
from typing import Any

NOTE_LABEL = "holdfast_note"
ACKNOWLEDGED, LOGGED_OUT = "acknowledged", "logged out"
NOTE_LIFETIME = timedelta(hours=12)

JsonObject = Mapping[str, Any]


def make_note(kind: str, labels: Mapping[str, str], user: str) -> JsonObject:
    """Return the silence that stores a note about ``labels``."""
    now = datetime.now(UTC)
    return {
        "matchers": [
            {"name": name, "value": text, "isRegex": False} for name, text in {**labels, NOTE_LABEL: kind}.items()
        ],
        "startsAt": now.isoformat(),
        "endsAt": (now + NOTE_LIFETIME).isoformat(),
        "createdBy": user,
        "comment": kind,
    }


def find_notes(kind: str, silences: Iterable[JsonObject]) -> Iterator[tuple[dict[str, str], JsonObject]]:
    """Yield the labels and the silence of each current note of one kind."""
    for silence in silences:
        labels = {matcher["name"]: matcher["value"] for matcher in silence["matchers"]}
        if labels.pop(NOTE_LABEL, "") == kind and silence["status"]["state"] != "expired":
            yield labels, silence


def find_acknowledger(alert: JsonObject, silences: list[JsonObject]) -> str:
    """Return who has acknowledged or silenced an alert, or "". Notes from before it began do not count."""
    started_at = datetime.fromisoformat(alert["startsAt"])
    notes = [
        note
        for labels, note in find_notes(ACKNOWLEDGED, silences)
        if labels == alert["labels"] and datetime.fromisoformat(note["startsAt"]) >= started_at
    ]
    real_silences = [silence for silence in silences if silence["id"] in alert["status"]["silencedBy"]]
    return next((str(silence["createdBy"]) for silence in (*notes, *real_silences)), "")
