"""Plan how to build and start a program in Ruby, Go or Java. These always run in an image."""

import posixpath
import re

from holdfast.features.init.project.folder import Plan, Project
from holdfast.features.init.project.node import DEFAULT_NODE, choose_node, list_asset_builds
from holdfast.features.init.project.toolchain import Toolchain, find_version, plan_language

# The Debian packages that these gems need.
_GEM_PACKAGES = {"pg": "libpq-dev", "mysql2": "default-libmysqlclient-dev", "image_processing": "libvips"}
_GO_PROGRAM = re.compile(r"(?m)^package main\b")
JAVA_MANIFEST = r"pom\.xml|build\.gradle(\.kts)?"
_JAVA_VERSION = re.compile(
    r"(?:java\.(?:runtime\.)?version[>=]|compiler\.(?:release|source)>|JavaLanguageVersion\.of\(|jvmToolchain\("
    r"""|sourceCompatibility\W{1,9}(?:JavaVersion\.VERSION_)?)\s{,9}(?:1[._])?(\d{1,2})"""
)


def add_assets(project: Project, toolchain: Toolchain) -> None:
    """Let an image of another language build the project's frontend, before its own build."""
    if builds := list(list_asset_builds(project, has_node=True)):
        toolchain.node = choose_node(project) or DEFAULT_NODE
        toolchain.build[:0] = builds


def _choose_version(plan: Plan, language: str, named_version: str, default: str) -> str:
    if not named_version:
        plan.assumed.append(f"The project names no version of {language}, so it gets {default}.")
    return named_version or default


def plan_ruby(project: Project, plan: Plan) -> None:
    """Fill in the plan for a project with a Gemfile."""
    gemfile = project.read("Gemfile")
    named = re.search(r"""(?m)^ *ruby[ ("'~>=]+(\d\.\d+(\.\d+)?)""", f"{project.read('Gemfile.lock')}\n{gemfile}")
    version = find_version(project, "ruby", ".ruby-version") or (named[1] if named else "")
    version = _choose_version(plan, "Ruby", version, "3.4")
    if re.match(r"[12]\.|3\.0", version):
        plan.obstacles.append(f"The image of Ruby {version} has an unmaintained Debian. Use Ruby 3.1 or later.")
    toolchain = Toolchain(f"Ruby {version}", f"ruby:{version}-slim", install=["bundle install"])
    toolchain.environment = {"BUNDLE_WITHOUT": "development:test", "BUNDLE_PATH": "/home/app/bundle"}
    toolchain.packages = [package for gem, package in _GEM_PACKAGES.items() if gem in project.dependencies]
    toolchain.build_packages = ["build-essential", "git", "libyaml-dev", "pkg-config"]
    if not re.search(r"gemspec|path:|eval_gemfile|require_relative", gemfile):
        toolchain.inputs = project.find(r"Gemfile(\.lock)?|\.ruby-version|\.tool-versions")
    plan.environment["RACK_ENV"] = "production"
    server = "puma --bind tcp://0.0.0.0:$PORT" if "puma" in project.dependencies else "rackup -o 0.0.0.0 -p $PORT"
    if "rails" in project.dependencies:
        server = "rails server --binding 0.0.0.0 --port $PORT"
        plan.environment |= {"RAILS_ENV": "production", "RAILS_LOG_TO_STDOUT": "1", "RAILS_SERVE_STATIC_FILES": "1"}
    if "rails" in project.dependencies and project.find("app/assets/.*"):
        # This task installs and builds the Node packages by itself.
        toolchain.build = ["bundle exec rails assets:precompile"]
        toolchain.node = (choose_node(project) or DEFAULT_NODE) if "package.json" in project.names else ""
        toolchain.tools = ["npm install --global --force yarn@1"] if toolchain.node else []
    else:
        add_assets(project, toolchain)
    plan_language(project, plan, toolchain, f"bundle exec {server}" if "config.ru" in project.names else "")


def plan_go(project: Project, plan: Plan) -> None:
    """Fill in the plan for a Go module. As on Heroku, its programs are in bin/, which is in PATH."""
    text = project.read("go.mod")
    named = max(re.findall(r"(?m)^(?:go |toolchain go)1\.(\d{1,3})", text), key=int, default="")
    version = _choose_version(plan, "Go", named and f"1.{named}", "1.25")
    toolchain = Toolchain(f"Go {version}", f"golang:{version}", "debian:13-slim", install=["go mod download"])
    if "=>" not in text and not project.find(r"go\.work"):
        toolchain.inputs = project.find(r"go\.(mod|sum)")
    sources = project.find(r"(cmd/([\w-]+/)?)?\w+(?<!_test)\.go")
    folders = sorted({posixpath.dirname(name) for name in sources if _GO_PROGRAM.search(project.read(name))})
    toolchain.build = [f"GOBIN=/app/bin go install {' '.join(f'./{folder}' for folder in folders) or './...'}"]
    add_assets(project, toolchain)
    module = re.search(r"""(?m)^module\s+"?(?:\S*?/)??([\w.-]+)(?:/v\d+)?"?\s*$""", text)
    programs = [posixpath.basename(folder) or (module[1] if module else "") for folder in folders]
    guess, *others = [name for name in programs if re.search("web|serve|api", name)] or programs or [""]
    is_unclear = others or project.needs("cobra|urfave|kong|kingpin")
    plan_language(project, plan, toolchain, guess, "It has several programs or subcommands." if is_unclear else "")


def plan_java(project: Project, plan: Plan) -> None:
    """Fill in the plan for a project of Maven or Gradle. Its largest archive becomes app.jar."""
    named = _JAVA_VERSION.search(project.read_all(r"system\.properties") + project.read_all(JAVA_MANIFEST))
    version = find_version(project, "java", ".java-version").removeprefix("1.").partition(".")[0]
    version = _choose_version(plan, "Java", version or (named[1] if named else ""), "21")
    if "pom.xml" in project.names:
        base, tool, wrapper = f"maven:3-eclipse-temurin-{version}", "mvn", "mvnw"
        profile = " -Pprod" if "<id>prod</id>" in project.read("pom.xml") else ""
        arguments, folder = f"--batch-mode -DskipTests{profile} package", "target"
    else:
        base, tool, wrapper = f"gradle:jdk{version}", "gradle", "gradlew"
        arguments, folder = "--no-daemon assemble", "build/libs"
    if wrapper in project.names:
        base, tool = f"eclipse-temurin:{version}-jdk", f"sh {wrapper}"
    toolchain = Toolchain(f"Java {version}", base, f"eclipse-temurin:{version}-jre")
    toolchain.build = [f"{tool} {arguments}", f'ln -s "$(ls -S {folder}/*.[jw]ar | head -n 1)" app.jar']
    is_spring = "springframework" in project.dependencies
    command = "java -Dserver.port=$PORT -jar app.jar"
    plan_language(project, plan, toolchain, command, "" if is_spring else "The archive may not start a web server.")
