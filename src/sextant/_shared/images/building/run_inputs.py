"""Which of the files that were copied before it a Dockerfile's ``RUN`` can consume.

Any command may read any file, except for the few known here: installers of packages, and commands that arrange users
and folders.
"""

import fnmatch
import json
import posixpath
import re
from pathlib import Path

_DEPENDENCY_FILES = (
    "package.json package-lock.json npm-shrinkwrap.json pnpm-*.yaml bun.lockb *.lock .npmrc .yarnrc* *.patch *.prisma",
    "*requirements*.txt constraints*.txt pyproject.toml Pipfile setup.py setup.cfg *.whl *.tgz",
    "go.mod go.sum pom.xml build.gradle build.gradle.kts Cargo.toml Gemfile composer.json *.csproj",
)
_DEPENDENCY_FILE = re.compile("|".join(map(fnmatch.translate, " ".join(_DEPENDENCY_FILES).split())))
_PACKAGE = r"""["']?\w[\w.,=<>~!\[\]-]*["']?"""
_INSTALLER = re.compile(
    r"(npm (ci|install|i|cache)|pnpm (install|i)|yarn (install|global|cache)|bundle install|go mod download)( .*)?"
    r"|corepack (prepare|install|use)( .*)?"
    rf"|yarn( -\S+)*|(python[\d.]* -m )?pip3? install( (-r|--requirement) \S+\.txt| -(?!e|-editable)\S+| {_PACKAGE})+"
)
_SETUP = re.compile(
    r"(apt(-get|-key|-mark|-cache)?|apk|adduser|addgroup|useradd|groupadd|mkdir|chown|corepack (en|dis)able|set)( .*)?"
    r"|rm -rf /var\b.*"
)
INSTALL_HOOKS = ("preinstall", "install", "postinstall", "prepare")
_HOOK_WITHOUT_SOURCES = re.compile(
    r"((npx( -\S+)*|yarn|pnpm( exec)?) )?(husky|lefthook|simple-git-hooks|is-ci|only-allow|patch-package|prisma|ngcc"
    r"|nux[ti] prepare|(svelte-kit|astro) sync|playwright install|opencollective\S*|git|echo|true|exit|cd|test)( .*)?"
)
_RUNS_HOOKS = re.compile(r"(npm|pnpm|yarn)\b(?! cache| global|.* (-g|--global|--ignore-scripts)( |$))")
_READS_REQUIREMENTS = re.compile(r"pip3? install.* (-r|--requirement)")
_THROUGH_COREPACK = re.compile(r"^corepack (npm|pnpm|yarn)(@\S+)?")


def is_dependency_file(path: str) -> bool:
    """Whether a file, by its name, says which packages a project needs."""
    folder, name = posixpath.split(path)
    return _DEPENDENCY_FILE.match(name) is not None or (folder.endswith("requirements") and name.endswith(".txt"))


def compiles_on_install(folder: Path) -> bool:
    """Whether a folder's ``package.json`` has a script that an installation runs, and that may read the sources."""
    file = folder / "package.json"
    try:
        scripts = json.loads(file.read_bytes())["scripts"] if file.is_file() else {}
        hooks = ";".join(scripts.get(name, "") for name in INSTALL_HOOKS)
    except OSError, ValueError, LookupError, TypeError, AttributeError, RecursionError:  # none that could run
        return False
    commands = filter(None, map(str.strip, re.split(r"[&|;\n]", hooks)))
    return not all(map(_HOOK_WITHOUT_SOURCES.fullmatch, commands))


def may_consume(script: str, path: str, *, has_hooks: bool = False) -> bool:
    """Whether the result of the shell ``script`` can depend on the content of the file ``path``.

    ``has_hooks`` says that the file belongs to a package that ``compiles_on_install``.
    """
    if re.search(r"[|<>`(]", re.sub(r"""(["'])[\w.,=<>~!\[\]-]*\1""", "", script)):
        return True
    for command in filter(None, (" ".join(part.split()) for part in re.split(r"&&|;", script))):
        if _INSTALLER.fullmatch(_THROUGH_COREPACK.sub(r"\1", command)):
            if (
                is_dependency_file(path)
                or posixpath.basename(path) in command
                or (path.endswith(".txt") and _READS_REQUIREMENTS.search(command))  # one may include another
                or (has_hooks and _RUNS_HOOKS.search(command))
            ):
                return True
        elif not _SETUP.fullmatch(command) and not command.startswith("chmod "):
            return True
    return False
