"""The folder ``.holdfast``: the vault, certificate authorities, releases, history, and their sealed copies."""
