"""``holdfast init``: write a first cluster file from answers, a project's folder or a Compose file."""
