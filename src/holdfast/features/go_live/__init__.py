"""``holdfast check go-live``: the checklist for going live."""
