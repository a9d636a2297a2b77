"""Migrate, and write the first articles."""

import django
from django.apps import apps
from django.core.management import call_command

django.setup()
call_command("migrate", verbosity=0)
paths = apps.get_model("wiki", "URLPath")
if not paths.objects.exists():
    root = paths.create_root(title="Handbook", content="See [bread](/bread/) and [cake](/cake/).")
    for slug in ("bread", "cake"):
        paths.create_urlpath(root, slug, title=slug.title(), content=f"How to bake *{slug}*.")
