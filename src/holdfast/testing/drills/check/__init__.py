"""The checker: pure functions that check client histories against consistency rules."""
