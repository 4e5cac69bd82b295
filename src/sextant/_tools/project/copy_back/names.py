"""Guesses from a file's name. They choose where a file is stored, never whether it is. No I/O."""

import hashlib
import os
import re
from collections.abc import Collection, Container

from sextant._shared.foundation.files.atomic import MAX_NAME_BYTES

DATABASE_SUFFIXES = (".db", ".sqlite", ".sqlite3")
_PASSING_SUFFIXES = (".log", ".pid", ".pyc", "-shm")
_DATA = re.compile(
    r".*\.(db|sqlite3?|sql|[ct]sv|jsonl|pot?|mo|png|jpe?g|gif|webp|avif|heic|pdf|docx|xlsx|mp[34]|wav|ogg|webm|mov)"
    r"|(.*/)?((db|data|database)\.json|[0-9a-f]{32})",  # the last is how multer names an upload
    re.IGNORECASE,
)
_MIGRATION_FOLDERS = frozenset({"migration", "migrations", "alembic"})
# It begins with a number or Alembic's revision, so it shadows no module, and it does not end like a test.
_MIGRATION = re.compile(r"([0-9]|[0-9a-f]{12}_)[\w-]*(?<![_-]test)(?<![_-]spec)\.(py|[cm]?js|ts)")
_UPLOAD_FOLDERS = frozenset({"upload", "uploads", "media"})
_OUTPUT_FOLDERS = frozenset({"dist", "build", "staticfiles", "coverage", "htmlcov"})
_OUTPUT = re.compile(r".*\.(py|[cm]?[jt]sx?|map|css|tsbuildinfo)")
_PACKAGE_FILES = ("package.json", "pyproject.toml", "setup.py", "manage.py")
_OF_TOOLS = re.compile(r"(^|/)(\.|(node_modules|__pycache__)(/|\Z))")
_PROTECTED = re.compile(r"(^|/)\.(git|hg|svn|jj|sextant[^/]*)[. ]*(/|\Z)", re.IGNORECASE)
_NOT_PLAIN = re.compile(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff]| \Z")
_SHOWN_NAMES = 20
_KEPT_CHARACTERS = 24


def is_relative(name: str) -> bool:
    """Whether a path stays below the folder in which it starts."""
    return {"", ".", ".."}.isdisjoint(name.split("/"))


def is_plain(name: str) -> bool:
    """Whether builds and syncs can carry the name: UTF-8 without control characters or a space at its end."""
    return not _NOT_PLAIN.search(name)


def is_protected(name: str) -> bool:
    """Whether the file belongs to version control or to Sextant, so that no declaration lets a container write it."""
    return bool(_PROTECTED.search(name))


def is_of_tools(name: str) -> bool:
    """Whether a file is hidden, a dependency or bytecode. The supervisor's ``list_sources`` leaves out the same."""
    return bool(_OF_TOOLS.search(name))


def is_passing(name: str) -> bool:
    return name.endswith(_PASSING_SUFFIXES)


def is_data(name: str) -> bool:
    """Whether a file is safe to copy to the host, as ``app.db`` is.

    A script is not: an editor or a test runner might execute it.
    """
    return bool(_DATA.fullmatch(name))


def is_migration(name: str, content: bytes) -> bool:
    *folders, file = name.split("/")
    if _MIGRATION_FOLDERS.isdisjoint(folders) or not {"test", "tests", "__tests__"}.isdisjoint(folders):
        return False
    return bool(_MIGRATION.fullmatch(file)) or (file == "__init__.py" and not content)


def is_build_output(name: str, files: Container[str]) -> bool:
    """Whether one of the ``files`` looks like a compiler's: it is code, or in an output folder at a package's top."""
    folders = name.split("/")[:-1]
    if name.endswith(DATABASE_SUFFIXES) or not _UPLOAD_FOLDERS.isdisjoint(folders):
        return False
    parent = ""
    for folder in folders:
        if folder in _OUTPUT_FOLDERS and (not parent or any(parent + file in files for file in _PACKAGE_FILES)):
            return True
        parent += f"{folder}/"
    return bool(_OUTPUT.fullmatch(name)) and _MIGRATION_FOLDERS.isdisjoint(folders)


def with_suffix(name: str, suffix: str) -> str:
    """Append to a file's name. If that makes it too long, a digest takes the place of its middle."""
    folder, slash, file = name.rpartition("/")
    if len(os.fsencode(file + suffix)) > MAX_NAME_BYTES:
        digest = hashlib.sha256(os.fsencode(file)).hexdigest()[:16]
        file = f"{file[:_KEPT_CHARACTERS]}~{digest}~{file[-_KEPT_CHARACTERS:]}"
    return folder + slash + file + suffix


def shown(name: str) -> str:
    """Return a name as one line of text."""
    return name if is_plain(name) else repr(name.encode(errors="surrogateescape")).removeprefix("b")


def listed(names: Collection[str]) -> str:
    """Return the first names for a message, and the number of the others."""
    first = ", ".join(map(shown, sorted(names)[:_SHOWN_NAMES]))
    return f"{first} and {len(names) - _SHOWN_NAMES} more" if len(names) > _SHOWN_NAMES else first
