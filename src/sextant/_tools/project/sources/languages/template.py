"""What the generators of Dockerfiles share: their result, the choice among a project's programs, and quoting."""

import json
import posixpath
import re
from collections.abc import Collection, Iterable
from dataclasses import dataclass

from sextant._tools.project.errors import DevError

APP = "/srv/app"
"""The application's folder. It is not at the top, as a program may write beside it and no image can give away ``/``."""
APP_LINK = "/app"
NOBODY = "65534:65534"
_SERVER_NAMES = ("server", "api", "web", "app", "http", "service", "main", "backend", "gateway")
_PLAIN = re.compile(r"[\w@][\w@.+/-]*|\.[\w@.+/-]*")


class NotRunnableError(DevError):
    """A folder is in a known language, but holds no program that could be started. The text says what it lacks."""


@dataclass(frozen=True, slots=True)
class GeneratedDockerfile:
    """A Dockerfile for a project that has none. ``notes`` name the choices that the user may want to change."""

    language: str
    text: str
    notes: tuple[str, ...] = ()
    ignored: tuple[str, ...] = ()
    """The lines of its ignore file."""
    rebuilt_for: re.Pattern[str] | None = None
    """If set, the image runs its sources in ``APP``, and only the files that match need a rebuild."""
    substitution: str = ""
    """If the build does not use the version of the language that the project names, a sentence that says so."""


def plain(name: str) -> str:
    """Return a name from the repository if neither a Dockerfile nor a shell gives any of its characters a meaning."""
    if not _PLAIN.fullmatch(name) or ".." in name.split("/"):
        raise DevError(f"the name {name!r} cannot be written into a Dockerfile: rename it, or add a Dockerfile")
    return name


def exec_form(*words: str) -> str:
    """Return a command as the JSON array of ``CMD``, in which a Dockerfile expands nothing."""
    return json.dumps(words)


def make_folders(user: str, *others: str) -> str:
    """Return the ``RUN`` that gives ``user`` the application's folder, its parent and ``others``, and links /app."""
    folders = " ".join([posixpath.dirname(APP), APP, *others])
    return f"RUN mkdir -p {folders} && chown {user} {folders} && ln -s {APP} {APP_LINK}"


def cache_mounts(*targets: str) -> str:
    return " ".join(f"--mount=type=cache,target={target}" for target in targets)


def lines(*parts: str) -> str:
    """Join the instructions of one stage, leaving out the empty ones."""
    return "".join(f"{part}\n" for part in parts if part)


def choose_program(folders: Collection[str], wanted: str, project: str, servers: Iterable[str] = ()) -> str:
    """Choose among the ``folders`` of a project's programs: the ``wanted`` one, else the likeliest server.

    ``servers`` are those that were seen to listen, and ``project`` is the project's name.
    """
    if wanted:
        matches = [one for one in folders if posixpath.normpath(wanted) in (one, posixpath.basename(one))]
        if not matches:
            raise DevError(f"--target {wanted} names no program (valid values: {', '.join(sorted(folders))})")
        return matches[0]
    names = (project.lower(), *_SERVER_NAMES)
    serving = set(servers)

    def rank(folder: str) -> tuple[bool, bool, int, str]:
        words = [(leaf := posixpath.basename(folder).lower()), *re.split(r"[-_]", leaf)]
        usual = next((index for index, name in enumerate(names) if name in words), len(names))
        return folder != ".", folder not in serving, usual, folder

    return min(folders, key=rank)


def choice_notes(chosen: str, folders: Collection[str], wanted: str) -> tuple[str, ...]:
    others = ", ".join(sorted(set(folders) - {chosen}))
    return (f"the program in {chosen} is run; --target names another: {others}",) if others and not wanted else ()
