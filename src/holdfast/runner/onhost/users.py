"""The users and groups of a server."""

import grp
import pwd
from contextlib import suppress
from functools import cache

from holdfast.host.errors import Failed


def uid(name: str) -> int:
    """Return a user's number. Raises Failed for an unknown one."""
    with suppress(KeyError):
        return pwd.getpwnam(name).pw_uid
    raise Failed(f"no user {name} on this machine")


def gid(name: str) -> int:
    """Return a group's number. Raises Failed for an unknown one."""
    with suppress(KeyError):
        return grp.getgrnam(name).gr_gid
    raise Failed(f"no group {name} on this machine")


@cache
def user_name(number: int) -> str:
    """Return a user's name, or the number when it has none."""
    with suppress(KeyError):
        return pwd.getpwuid(number).pw_name
    return str(number)


@cache
def group_name(number: int) -> str:
    """Return a group's name, or the number when it has none."""
    with suppress(KeyError):
        return grp.getgrgid(number).gr_name
    return str(number)


def is_free(number: int) -> bool:
    """Return whether no user has a number."""
    with suppress(KeyError):
        return not pwd.getpwuid(number)
    return True


def members_of(group: str) -> list[str]:
    """Return the members of a group; none when there is no such group."""
    with suppress(KeyError):
        return grp.getgrnam(group).gr_mem
    return []


def lacks_group(user: pwd.struct_passwd) -> bool:
    """Tell whether a user is without its own group: useradd writes that last, and the power may be cut before."""
    return not any(user.pw_gid == each.gr_gid or user.pw_name == each.gr_name for each in grp.getgrall())
