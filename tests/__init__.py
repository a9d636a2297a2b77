"""The tests. Their folders mirror `src/holdfast/`; see CONTRIBUTING.md."""

import pytest

# Without this, a failed assertion in a helper would not show its values.
pytest.register_assert_rewrite("tests.support")
