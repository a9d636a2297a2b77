"""The second site: ``holdfast site switch``, and adding or removing a site. The core may import it."""
