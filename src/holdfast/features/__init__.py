"""One folder for each thing that a user can ask for, besides ``plan``, ``apply`` and ``status``."""
