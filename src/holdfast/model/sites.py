"""Sites: how a program on a server learns which site is in charge."""

FOLDER = "/run/holdfast-site"
# At most one of these two files exists. With neither, the host does not know yet, and must serve nothing.
IN_CHARGE, STANDBY = f"{FOLDER}/in-charge", f"{FOLDER}/standby"
# JSON with the term, and with what the other hosts report.
VIEW = f"{FOLDER}/view.json"
