"""``holdfast app run`` and ``holdfast host exec``: run the operator's commands on servers."""
