"""The table of all commands; `dispatch.py` finds the function that implements a command."""

from dataclasses import dataclass

FIRST, LOOK, CHANGE, PROVE = "First steps", "Look", "Change", "Try it out"
# Default messages after Ctrl-C, valid at any moment. A command can give a more specific one with `under_way`.
AFTER_CTRL_C = {
    FIRST: "nothing was changed on any server",
    LOOK: "nothing was changed",
    CHANGE: "holdfast status shows the cluster's state",
    PROVE: "holdfast lab status shows which machines are on, holdfast lab heal undoes injected faults",
}


@dataclass(frozen=True, slots=True)
class Verb:
    """A command's help entry: its section in the command list, a summary, and examples (none for a mere group)."""

    section: str
    summary: str
    examples: tuple[str, ...] = ()


VERBS = {
    "init": Verb(
        FIRST,
        "Plan a cluster, and write its first file.",
        (
            "holdfast init",
            "holdfast init 192.0.2.11 192.0.2.12 192.0.2.13 --vip 192.0.2.100",
            "holdfast init db1=192.0.2.11 db2=192.0.2.12 db3=192.0.2.13",
            "holdfast init --answers shop.yaml",
            "holdfast init -a software=WordPress -a hosting=Hetzner -a uploads=15GB",
        ),
    ),
    "check": Verb(
        FIRST,
        "Errors in the cluster file, and what each failure would cost.",
        (
            "holdfast check",
            "holdfast check --explain",
            "holdfast check --failures",
            "holdfast check -o json -f - <other.yaml",
        ),
    ),
    "describe": Verb(
        FIRST,
        "Write the design document: servers, price, failures.",
        ("holdfast describe cluster.html", "holdfast describe | less"),
    ),
    "render": Verb(
        FIRST,
        "Write every configuration file of the design in plain form.",
        ("holdfast render /tmp/files",),
    ),
    "schema": Verb(
        FIRST,
        "The JSON Schema of cluster.yaml, for editors.",
        ("holdfast schema >cluster.schema.json",),
    ),
    "version": Verb(FIRST, "The version.", ("holdfast version", "holdfast --version")),
    "preflight": Verb(
        LOOK,
        "Whether new servers and their network are fit for the cluster.",
        ("holdfast preflight", "holdfast preflight -o json"),
    ),
    "plan": Verb(
        LOOK,
        "What apply would change, with the effect of each change.",
        (
            "holdfast plan",
            "holdfast plan --out today.json    # then: holdfast apply today.json",
            "holdfast plan --exit-code         # for CI: 0 nothing to change, 6 something",
        ),
    ),
    "status": Verb(
        LOOK,
        "The state and role of every member.",
        ("holdfast status", "holdfast status --watch", "holdfast status -o json"),
    ),
    "diff": Verb(LOOK, "Where servers differ from what Holdfast left there (drift).", ("holdfast diff",)),
    "topology": Verb(
        LOOK,
        "Hosts, members and who talks to whom.",
        ("holdfast topology", "holdfast topology --live --svg cluster.svg", "holdfast topology --svg - >cluster.svg"),
    ),
    "history": Verb(LOOK, "Who did what to the cluster, and when.", ("holdfast history", "holdfast history 3f9c2a")),
    "backup": Verb(LOOK, "List, check, take and test backups."),
    "backup list": Verb(
        LOOK,
        "The period that each database can be restored to.",
        ("holdfast backup list", "holdfast backup list -o json"),
    ),
    "backup check": Verb(
        LOOK,
        "Check the backups: exit code 0 if all is well, else 3.",
        ("holdfast backup check",),
    ),
    "backup run": Verb(CHANGE, "Take a full backup to every repository now.", ("holdfast backup run",)),
    "backup prove": Verb(
        CHANGE, "Test that a backup can be restored, beside production.", ("holdfast backup prove",)
    ),
    "logs": Verb(
        LOOK,
        "Search the log lines of all hosts, or follow them.",
        (
            "holdfast logs timeout                 # the newest lines with this word",
            "holdfast logs --app shop --since 1h --level error",
            "holdfast logs -f --host a",
        ),
    ),
    "diagnose": Verb(
        LOOK,
        "What is wrong now and why; what went wrong before, and what customers noticed.",
        ("holdfast diagnose", "holdfast diagnose --at '2026-12-18 03:04'"),
    ),
    "runbook": Verb(
        LOOK,
        "Troubleshooting: what to do about a symptom, an alert or a warning.",
        (
            "holdfast runbook",
            "holdfast runbook HostDown",
            "holdfast runbook disk full",
            "holdfast runbook --html >runbook.html",
        ),
    ),
    "audit": Verb(
        LOOK,
        "Vulnerabilities, open ports, readable secrets and logins: a report for your auditor.",
        ("holdfast audit", "holdfast audit --lists /media/usb/lists    # without the internet"),
    ),
    "go-live": Verb(
        LOOK,
        "The checklist for going live: what is done, and what is still open.",
        ("holdfast go-live", "holdfast go-live --skip operators    # you work alone"),
    ),
    "console": Verb(LOOK, "Open the web console.", ("holdfast console",)),
    "alert": Verb(LOOK, "List the firing alerts, or send a test alert."),
    "alert list": Verb(
        LOOK,
        "The firing alerts, and what to do.",
        ("holdfast alert list", "holdfast alert list -o json"),
    ),
    "alert test": Verb(LOOK, "Send a test alert.", ("holdfast alert test",)),
    "mail": Verb(LOOK, "Send a test mail, or see the mail that has not left."),
    "mail test": Verb(LOOK, "Send a test mail from each host.", ("holdfast mail test me@example.org",)),
    "mail list": Verb(
        LOOK,
        "The mail that is waiting, refused, held or caught.",
        ("holdfast mail list", "holdfast mail list --app shop"),
    ),
    "mail show": Verb(LOOK, "Print a mail that has not left.", ("holdfast mail show 1xitWZ-0000000001f-3F9r",)),
    "mail retry": Verb(CHANGE, "Send mail again.", ("holdfast mail retry", "holdfast mail retry --app shop --held")),
    "mail drop": Verb(CHANGE, "Delete mail that has not left.", ("holdfast mail drop --app shop --held",)),
    "apply": Verb(
        CHANGE,
        "Bring the servers to the design, behind health gates.",
        (
            "holdfast apply",
            "holdfast apply --without c    # c is broken and stays out",
            "holdfast apply today.json     # a plan saved by plan --out",
        ),
    ),
    "switchover": Verb(
        CHANGE,
        "Move the database or cache leader to another host.",
        ("holdfast switchover", "holdfast switchover --to b", "holdfast switchover --layer cache"),
    ),
    "site": Verb(CHANGE, "Have the second site take over, or hand back."),
    "site switch": Verb(
        CHANGE,
        "Put a site in charge.",
        ("holdfast site switch south", "holdfast site switch south --lost north"),
    ),
    "patch": Verb(
        CHANGE,
        "Install updates host by host, with restarts and reboots.",
        (
            "holdfast patch --check",
            "holdfast patch",
            "holdfast patch --all",
            "holdfast patch openssl libssl3t64",
            "holdfast patch --rollback",
        ),
    ),
    "restart": Verb(
        CHANGE,
        "Restart an application, or another layer, host by host.",
        ("holdfast restart", "holdfast restart news", "holdfast restart cache"),
    ),
    "restore": Verb(
        CHANGE,
        "Point-in-time recovery of a database, a table or files.",
        (
            "holdfast restore --before-drop",
            "holdfast restore --to '2026-12-18 14:03:00'",
            "holdfast restore --undo               # back to the state before the restore",
            "holdfast restore --before-drop --table orders   # only that, into the running database",
            "holdfast restore --before-drop --beside         # a separate copy to inspect",
            "holdfast restore --layer app --to '2026-12-18 14:03:00' --missing   # files that were deleted",
        ),
    ),
    "replace": Verb(
        CHANGE,
        "Replace a dead server, or rebuild one damaged member.",
        (
            "holdfast replace b",
            "holdfast replace b --host-key SHA256:… --yes",
            "holdfast replace b --layer database    # only its copy of the database",
            "holdfast replace a b c       # all are lost: databases come from their backups",
        ),
    ),
    "remove": Verb(CHANGE, "Take the cluster off its servers; the data stays.", ("holdfast remove",)),
    "release": Verb(
        CHANGE,
        "Put a new release of the application live, host by host.",
        ("holdfast release", "holdfast release news", "holdfast release rollback news"),
    ),
    "release rollback": Verb(CHANGE, "Roll back to the previous release.", ("holdfast release rollback",)),
    "staging": Verb(CHANGE, "A copy with the real data, on which updates are tried."),
    "staging create": Verb(
        CHANGE,
        "Copy an application and its data, under another name.",
        ("holdfast staging create", "holdfast staging create --app blog --name try.example.org"),
    ),
    "staging login": Verb(LOOK, "The copy's address and password.", ("holdfast staging login",)),
    "staging status": Verb(LOOK, "Which files were changed on the copy.", ("holdfast staging status",)),
    "staging update": Verb(
        CHANGE,
        "Update WordPress, its plugins and themes on the copy.",
        ("holdfast staging update", "holdfast staging update contact-form-7    # install or update only this"),
    ),
    "staging run": Verb(CHANGE, "Run a command on the copy.", ("holdfast staging run -- php artisan migrate",)),
    "staging promote": Verb(
        CHANGE,
        "Release the code that was changed on the copy.",
        ("holdfast staging promote", "holdfast staging promote wp-content/plugins/contact-form-7"),
    ),
    "staging remove": Verb(CHANGE, "Remove the copy and its data.", ("holdfast staging remove",)),
    "secret": Verb(CHANGE, "Passwords and keys that applications get from you."),
    "secret set": Verb(
        CHANGE,
        "Give an application a secret environment variable.",
        ("holdfast secret set STRIPE_KEY", "holdfast secret set STRIPE_KEY --app shop <key.txt"),
    ),
    "secret list": Verb(LOOK, "The names of each application's secrets.", ("holdfast secret list",)),
    "secret remove": Verb(CHANGE, "Remove a secret variable.", ("holdfast secret remove STRIPE_KEY",)),
    "run": Verb(
        CHANGE,
        "Run a command with an application's files, environment and user.",
        ("holdfast run -- python manage.py createsuperuser --noinput", "holdfast run --app shop -- env"),
    ),
    "move": Verb(
        CHANGE,
        "Move a WordPress site in, from its folder and a dump.",
        (
            "holdfast move old old.sql.gz              # into a lab",
            "holdfast move old old.sql.gz 192.0.2.11 192.0.2.12 192.0.2.13 --vip 192.0.2.100",
            "holdfast move old new.sql.gz --replace    # on the day, after a rehearsal",
        ),
    ),
    "import": Verb(
        CHANGE,
        "Import the database and uploads of an existing site.",
        (
            "holdfast import --plan",
            "holdfast import old.sql.gz",
            "holdfast import --files wp-content/uploads",
            "holdfast import old.sql.gz --files uploads.zip --into uploads --app blog --replace",
        ),
    ),
    "export": Verb(
        LOOK,
        "Download an application's database and files, for any hoster.",
        ("holdfast export out", "holdfast export out --app blog"),
    ),
    "tunnel": Verb(
        LOOK,
        "Connect a local program to an application's database or cache.",
        (
            "holdfast tunnel database                  # prints an address for any tool",
            """holdfast tunnel database -- sh -c 'psql "$DATABASE_URL" <dump.sql'""",
        ),
    ),
    "join": Verb(
        CHANGE,
        "Work on the cluster from this computer, or catch up with a colleague.",
        ("holdfast join", "HOLDFAST_RECOVERY_KEY=… holdfast join && holdfast apply -y    # in a CI job"),
    ),
    "rotate": Verb(
        CHANGE,
        "Replace passwords, certificates and keys while the cluster serves.",
        ("holdfast rotate", "holdfast rotate --keep-recovery-key -y    # in a CI job"),
    ),
    "state": Verb(CHANGE, "The secrets, releases and history that the servers keep."),
    "state key": Verb(CHANGE, "Print the recovery key, to be kept on paper.", ("holdfast state key",)),
    "exec": Verb(
        CHANGE,
        "Run a command on a host, on all, or on the hosts with a role.",
        (
            "holdfast exec leader -- df -h /var/lib",
            "holdfast exec all -- uptime",
            "holdfast exec database -- sh -c 'journalctl -p err | tail -3'",
        ),
    ),
    "lab": Verb(PROVE, "A real machine for every host of the file, on this computer."),
    "lab up": Verb(
        PROVE,
        "Make and start the machines.",
        (
            "sudo holdfast lab up",
            "sudo holdfast lab up --bare              # apply installs everything, as on new servers",
            "sudo holdfast lab up --network routed    # the network of a cloud, with you outside",
        ),
    ),
    "lab copy": Verb(PROVE, "Copy the cluster file for a lab beside production.", ("holdfast lab copy ../trial",)),
    "lab down": Verb(PROVE, "Remove the machines and every trace of them.", ("sudo holdfast lab down",)),
    "lab status": Verb(PROVE, "Which machines are on.", ("sudo holdfast lab status",)),
    "lab shell": Verb(
        PROVE,
        "Enter a machine as root, without SSH.",
        ("sudo holdfast lab shell a", "sudo holdfast lab shell a -- journalctl -b"),
    ),
    "lab outside": Verb(
        PROVE,
        "Go where the operator and the customers are, when the lab plays a provider.",
        ("sudo holdfast lab outside", "sudo holdfast lab outside -- holdfast apply"),
    ),
    "lab heal": Verb(PROVE, "Undo every fault that a drill left active.", ("sudo holdfast lab heal",)),
    "lab power": Verb(PROVE, "The power switch of each machine."),
    "lab power off": Verb(PROVE, "Cut the power of machines.", ("sudo holdfast lab power off a b",)),
    "lab power on": Verb(PROVE, "Switch machines on again.", ("sudo holdfast lab power on a b",)),
    "drill": Verb(PROVE, "Break the cluster on purpose, and count what clients lose."),
    "drill list": Verb(PROVE, "The drills this cluster allows.", ("holdfast drill list",)),
    "drill run": Verb(
        PROVE,
        "Run one drill.",
        ("holdfast drill run leader-crash", "holdfast drill run leader-crash --seed 1 -o json"),
    ),
    "prove": Verb(
        PROVE,
        "Run a suite of drills and write the report.",
        ("holdfast prove", "holdfast prove --full", "holdfast prove --only leader-crash --only switchover"),
    ),
    "soak": Verb(PROVE, "Moved: the soak test is now a script for developers.", ("holdfast soak",)),
    "load": Verb(
        PROVE,
        "How many visitors the cluster can serve, and where the bottleneck is.",
        (
            "holdfast load",
            "holdfast load --failures",
            "holdfast load --app news --page / --page /search?q=tea",
            "holdfast load --rate 10 --for 120",
        ),
    ),
    "demo": Verb(PROVE, "A lab, the cluster, a power cut, and what clients saw.", ("holdfast demo",)),
}
