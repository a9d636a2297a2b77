"""``holdfast diagnose``: explain present trouble or a past outage."""
