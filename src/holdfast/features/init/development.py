"""Tell the files and commands that are meant for development from those for production."""

import re

# The name of a Dockerfile, a stage or a Compose file.
DEVELOPMENT_NAME = re.compile(
    r"(?i)(?<![a-z])(dev(el|elop(ment|er)?|container)?|tests?|testing|ci|e2e|local|debug)\b"
)
PRODUCTION_NAME = re.compile(r"(?i)(?<![a-z])(prod(uction)?|release)\b")
DEVELOPMENT_COMMAND = re.compile(
    r"\b(runserver(_plus)?|nodemon|ts-node-dev|webpack-dev-server|react-scripts start|artisan serve|tsx watch"
    r"|(ng|nx|vue-cli-service|webpack) serve|sleep infinity|pytest|rspec)\b|[\s:/-](dev|develop)(\s|$)(?<!--no-dev )"
    r"|\s--(reload|watch|debug)\b|^(vite|air)(\s+-|$)|tail -f /dev/null"
)
DEVELOPMENT_SETTING = re.compile(r"(?i)\w*_ENV=(dev|development|local|test)")
