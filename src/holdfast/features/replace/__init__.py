"""``holdfast host replace``: replace dead servers, or rebuild one member."""
