"""The notice in `check` and `init` about feature combinations that the soak tests have not covered."""

from holdfast.model.spec import Spec
from holdfast.soak.record import MATRIX_PAGE, read_record
from holdfast.views.terminal import say
from holdfast.views.text import counted


def warn_of_untried(spec: Spec) -> None:
    """Print the file's feature pairs that were never soak-tested together: a gap in our tests, not a finding."""
    if pairs := [" with ".join(pair) for pair in read_record().untried(spec)]:
        listed = pairs if len(pairs) <= 2 else [pairs[0], counted(len(pairs) - 1, "more pair")]
        say(f"not yet soak-tested: {', and '.join(listed)} ({MATRIX_PAGE})")
