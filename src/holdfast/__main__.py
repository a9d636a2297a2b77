"""The entry point of ``python -m holdfast``, which does the same as the ``holdfast`` command."""

from holdfast.cli import main

main()
