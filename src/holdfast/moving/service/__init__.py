"""Programs that an import runs on a server, as the application. They need the standard library only."""
