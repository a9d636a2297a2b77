"""The openings in a staging copy's fence, as both the operator's computer and the servers know them."""

from enum import StrEnum

NFT = "/usr/sbin/nft"
# An opening is in force while this set of its table has elements.
OPENING_SET = "families"
# The updater runs as the copy's user, but with this group, by which the rules tell it from the copy's other programs.
UPDATE_GROUP = "nogroup"
# The updater prints one of these lines, and waits for a line of input that says that it is done.
OPEN_REQUEST, SHUT_REQUEST = "holdfast: open the fence", "holdfast: shut the fence"
LONGEST_OPENING_S, LONGEST_UPDATE_S = 24 * 3600, 3600


class Opening(StrEnum):
    """For whom a fence is open: for all programs of the copy, or only for that of `staging update`."""

    ALL = "all"
    UPDATE = "update"
