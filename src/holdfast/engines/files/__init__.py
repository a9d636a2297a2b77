"""The folders that an application's hosts share, and their mirror at a second site."""
