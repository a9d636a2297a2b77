"""What every engine fills in and uses: its component, parts, probes, templates and programs."""
