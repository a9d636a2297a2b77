"""``holdfast switchover``: a planned change of leader."""
