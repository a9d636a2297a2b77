"""An apply must not remove a relay that still has mail in its queue."""

from holdfast.core.extensions import Extension
from holdfast.features.mail.relays import find_mail_left_behind, find_stranded_mail

extension = Extension(plan_notes=find_mail_left_behind, host_change_obstacles=find_stranded_mail)
