"""The users and groups of a server."""

import grp
import pwd
from contextlib import suppress
from functools import cache

from holdfast.host.errors import HostError


def find_uid(name: str) -> int:
    """Return a user's ID. Raises HostError if the user does not exist."""
    with suppress(KeyError):
        return pwd.getpwnam(name).pw_uid
    raise HostError(f"no user {name} on this machine")


def find_gid(name: str) -> int:
    """Return a group's ID. Raises HostError if the group does not exist."""
    with suppress(KeyError):
        return grp.getgrnam(name).gr_gid
    raise HostError(f"no group {name} on this machine")


@cache
def user_name(user_id: int) -> str:
    """Return a user's name, or the ID as text if it has no name."""
    with suppress(KeyError):
        return pwd.getpwuid(user_id).pw_name
    return str(user_id)


@cache
def group_name(group_id: int) -> str:
    """Return a group's name, or the ID as text if it has no name."""
    with suppress(KeyError):
        return grp.getgrgid(group_id).gr_name
    return str(group_id)


def is_uid_free(user_id: int) -> bool:
    """Return whether a user ID is unused."""
    try:
        pwd.getpwuid(user_id)
    except KeyError:
        return True
    return False


def members_of(group: str) -> list[str]:
    """Return the members of a group, or [] if the group does not exist."""
    with suppress(KeyError):
        return grp.getgrnam(group).gr_mem
    return []


def lacks_group(user: pwd.struct_passwd) -> bool:
    """Return whether a user's own group is missing.

    That can happen after a power cut, because useradd writes the group after the user.
    """
    return not any(user.pw_gid == group.gr_gid or user.pw_name == group.gr_name for group in grp.getgrall())
