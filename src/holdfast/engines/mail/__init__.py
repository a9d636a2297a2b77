"""The option ``mail``: a relay on each host of an application."""
