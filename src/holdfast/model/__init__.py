"""The vocabulary of Holdfast: frozen values without input or output. Imports no other Holdfast package."""
