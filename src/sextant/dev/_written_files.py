"""What kind of file a container has written into its sources, by its name. No I/O."""

import re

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


def is_source(name: str) -> bool:
    is_visible = all(part and not part.startswith(".") for part in name.split("/"))
    return is_visible and name.isprintable() and not name.endswith(_PASSING_SUFFIXES)


def is_data(name: str) -> bool:
    """Whether no tool of the machine would run the file."""
    return bool(_DATA.fullmatch(name))


def is_migration(name: str, content: bytes) -> bool:
    *folders, file = name.split("/")
    if _MIGRATION_FOLDERS.isdisjoint(folders) or not {"test", "tests", "__tests__"}.isdisjoint(folders):
        return False
    return bool(_MIGRATION.fullmatch(file)) or (file == "__init__.py" and not content)


def is_build_output(name: str) -> bool:
    """Whether an application that has written the file makes it again at its next start, as a compiler does."""
    folders = set(name.split("/")[:-1])
    if name.endswith(DATABASE_SUFFIXES) or folders & _UPLOAD_FOLDERS:
        return False
    return bool(folders & _OUTPUT_FOLDERS or (_OUTPUT.fullmatch(name) and not folders & _MIGRATION_FOLDERS))
