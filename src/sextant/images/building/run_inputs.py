"""Which of the files that were copied before it a Dockerfile's ``RUN`` can consume.

Any command may read any file, except for the few known here: installers of packages, and commands that arrange users
and folders.
"""

import fnmatch
import posixpath
import re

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
_THROUGH_COREPACK = re.compile(r"^corepack (npm|pnpm|yarn)(@\S+)?")


def is_dependency_file(path: str) -> bool:
    """Whether a file, by its name, says which packages a project needs."""
    folder, name = posixpath.split(path)
    return _DEPENDENCY_FILE.match(name) is not None or (folder.endswith("requirements") and name.endswith(".txt"))


def may_consume(script: str, path: str) -> bool:
    """Whether the result of the shell ``script`` can depend on the content of the file ``path``."""
    if re.search(r"[|<>`(]", re.sub(r"""(["'])[\w.,=<>~!\[\]-]*\1""", "", script)):
        return True
    for command in filter(None, (" ".join(part.split()) for part in re.split(r"&&|;", script))):
        if _INSTALLER.fullmatch(_THROUGH_COREPACK.sub(r"\1", command)):
            if is_dependency_file(path) or posixpath.basename(path) in command:
                return True
        elif not _SETUP.fullmatch(command) and not command.startswith("chmod "):
            return True
    return False
