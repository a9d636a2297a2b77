"""``holdfast mail``: test delivery, and manage the queues. The relay is in `engines/mail/`."""
