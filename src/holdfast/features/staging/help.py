"""The help of ``staging``."""

from holdfast.cli.verbs import CHANGE, LOOK, Verb

VERBS = {
    "staging": Verb(CHANGE, "Try updates on a copy of an application that has the real data."),
    "staging create": Verb(
        CHANGE,
        "Create a staging copy of an application and its data, under another domain.",
        ("holdfast staging create", "holdfast staging create --app blog --name try.example.org"),
    ),
    "staging login": Verb(LOOK, "The copy's address and password.", ("holdfast staging login",)),
    "staging status": Verb(
        LOOK, "Whether the copy is open, and which files were changed on it.", ("holdfast staging status",)
    ),
    "staging open": Verb(
        CHANGE, "Let the copy reach outside services for a time.", ("holdfast staging open --for 30min",)
    ),
    "staging shut": Verb(CHANGE, "End that time now.", ("holdfast staging shut",)),
    "staging update": Verb(
        CHANGE,
        "Update WordPress, its plugins and themes on the copy.",
        ("holdfast staging update", "holdfast staging update contact-form-7    # only this plugin"),
    ),
    "staging run": Verb(CHANGE, "Run a command on the copy.", ("holdfast staging run -- php artisan migrate",)),
    "staging promote": Verb(
        CHANGE,
        "Release the code that was changed on the copy.",
        ("holdfast staging promote", "holdfast staging promote wp-content/plugins/contact-form-7"),
    ),
    "staging remove": Verb(CHANGE, "Remove the copy and its data.", ("holdfast staging remove",)),
}
