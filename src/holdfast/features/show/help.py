"""The help of ``show``."""

from holdfast.cli.verbs import FIRST_STEPS, LOOK, Verb

VERBS = {
    "show": Verb(LOOK, "The design document, topology, configuration, history and web console."),
    "show topology": Verb(
        LOOK,
        "Hosts, members and who talks to whom.",
        (
            "holdfast show topology",
            "holdfast show topology --live --svg cluster.svg",
            "holdfast show topology --svg - >cluster.svg",
        ),
    ),
    "show config": Verb(
        FIRST_STEPS,
        "Write all generated configuration files into a folder.",
        ("holdfast show config /tmp/files",),
    ),
    "show history": Verb(
        LOOK, "Who did what to the cluster, and when.", ("holdfast show history", "holdfast show history 3f9c2a")
    ),
    "show console": Verb(LOOK, "Open the web console.", ("holdfast show console",)),
    "show schema": Verb(
        FIRST_STEPS,
        "The JSON Schema of cluster.yaml, for editors.",
        ("holdfast show schema >cluster.schema.json",),
    ),
}
