"""``holdfast app export``: download an application's database and files."""
