"""The help of ``remove``."""

from holdfast.cli.verbs import CHANGE, Verb

VERBS = {
    "remove": Verb(CHANGE, "Uninstall the cluster from its servers, but keep the data.", ("holdfast remove",)),
}
