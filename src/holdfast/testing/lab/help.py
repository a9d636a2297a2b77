"""The help of ``lab``."""

from holdfast.cli.verbs import TRY_OUT, Verb

VERBS = {
    "lab": Verb(TRY_OUT, "Run a test machine for each host of the cluster file, on this computer."),
    "lab up": Verb(
        TRY_OUT,
        "Make and start the machines.",
        (
            "sudo holdfast lab up",
            "sudo holdfast lab up --bare              # apply installs everything, as on new servers",
            "sudo holdfast lab up --network routed    # simulate a cloud's network; you are outside it",
        ),
    ),
    "lab copy": Verb(
        TRY_OUT, "Write a copy of a production cluster file, adapted for a lab.", ("holdfast lab copy ../trial",)
    ),
    "lab down": Verb(TRY_OUT, "Remove the machines and every trace of them.", ("sudo holdfast lab down",)),
    "lab status": Verb(TRY_OUT, "Which machines are on.", ("sudo holdfast lab status",)),
    "lab shell": Verb(
        TRY_OUT,
        "Enter a machine as root, without SSH.",
        ("sudo holdfast lab shell a", "sudo holdfast lab shell a -- journalctl -b"),
    ),
    "lab outside": Verb(
        TRY_OUT,
        "Open a shell on the outside network of a lab that simulates a provider.",
        ("sudo holdfast lab outside", "sudo holdfast lab outside -- holdfast apply"),
    ),
    "lab heal": Verb(TRY_OUT, "Undo every fault that a drill left active.", ("sudo holdfast lab heal",)),
    "lab power": Verb(TRY_OUT, "Switch machines off or on."),
    "lab power off": Verb(TRY_OUT, "Cut the power of machines.", ("sudo holdfast lab power off a b",)),
    "lab power on": Verb(TRY_OUT, "Switch machines on again.", ("sudo holdfast lab power on a b",)),
}
