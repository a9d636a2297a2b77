"""The exceptions raised by code that runs on servers."""


class HostError(Exception):
    """An operation failed; the message gives the reason."""


class TimedOutError(HostError):
    """A command, a wait or a lock timed out. The operation may or may not have taken effect."""
