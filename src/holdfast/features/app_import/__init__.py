"""``holdfast app import``: load an existing site's dump and uploads."""
