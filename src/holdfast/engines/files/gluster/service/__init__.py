"""Server-side programs that manage the volume of shared files and report its status."""
