"""How code on a server says that it cannot go on."""


class Failed(Exception):
    """An operation failed; the message says why."""


class TimedOut(Failed):
    """A command, a wait or a lock reached its timeout. That is no answer: what was asked is still unknown."""
