"""The verdict of a drill, which the reports of audits and the checklist for going live use too."""

from enum import StrEnum


class Verdict(StrEnum):
    """Whether a promise held in a drill. ``unknown``: there is too little evidence to decide."""

    KEPT = "kept"
    BROKEN = "broken"
    UNKNOWN = "unknown"
