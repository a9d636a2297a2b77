"""``holdfast check servers``: the checks of new servers, which ``plan`` and ``apply`` run too."""
