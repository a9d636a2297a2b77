"""Access log lines that show failed requests."""

from holdfast.core.contract.hooks.diagnosis import Rank, Symptom

SYMPTOMS = (
    Symptom(Rank.NOTICED, r"^[A-Z]+ \S+ (?P<code>5\d\d) in [\d.]+ s for ", "requests that failed with {code}"),
)
