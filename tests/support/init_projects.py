"""Small projects for `init`, and what it makes of them."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ruamel.yaml import YAML

from holdfast.features.init.project.folder import Plan
from holdfast.features.init.project.steps import plan_project, recognise_project

FILE = Path("cluster.yaml")
DJANGO = {
    "manage.py": "import django, os\nos.environ['DJANGO_SETTINGS_MODULE'] = 'shop.settings'\nos.mknod('ran')",
    "shop/wsgi.py": "",
    "shop/settings.py": "INSTALLED_APPS = ['django.contrib.staticfiles']\nMEDIA_ROOT = BASE_DIR / 'photos'\n"
    "COLOUR = env('COLOUR', default='red')\nENGINE = 'sqlite3'",
    "requirements.txt": "Django==5.1\nPillow==11.0.0\n",
    ".env.example": "COLOUR=blue\n",
}
NODE = {"package.json": '{"scripts": {"start": "nodemon app.js"}, "dependencies": {"pg": "8"}}'}
LARAVEL = {"artisan": "", "composer.json": "{}", "public/index.php": "", ".env.example": "DB_CONNECTION=mysql"}
SERVER = "connect(process.env.DATABASE_URL); query('CREATE TABLE IF NOT EXISTS a ()'); app.listen(process.env.PORT)"
NODE_WITH_DATABASE = NODE | {"app.js": SERVER}


def write_files(folder: Path, texts: Mapping[str, str]) -> None:
    for name, text in texts.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def make_plan(folder: Path, texts: Mapping[str, str], **answers: str) -> Plan:
    write_files(folder, texts)
    project, kind = recognise_project(folder / FILE, None)
    assert kind
    return plan_project(project, kind, ("shop.example.org",), answers)


def list_doubts(plan: Plan) -> list[str]:
    return [question.option for question in plan.doubts]


def read_layers() -> dict[str, Any]:
    layers: dict[str, Any] = YAML(typ="safe").load(FILE.read_text())["layers"]
    return layers
