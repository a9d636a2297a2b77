"""How code on a server says that it cannot go on."""


class Failed(Exception):
    """Something could not be brought about; the message says why."""
