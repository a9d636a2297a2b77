"""``holdfast host patch``, and scheduled patching."""
