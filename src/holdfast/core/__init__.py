"""The path of ``plan``, ``apply`` and ``status``. It imports no feature and no engine."""
