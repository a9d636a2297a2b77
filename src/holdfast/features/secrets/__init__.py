"""``holdfast secret``: applications' secrets, rotation and the recovery key."""
