"""``holdfast app import --from``: follow an old server, and cut over."""
