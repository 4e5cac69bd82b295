"""Seeded files with any names, modes and contents, and the search for them. It also runs as a program in containers."""

import os
import random
import sys
import tarfile
from pathlib import Path
from typing import NamedTuple

DECLARATIONS = "data: [store]\ndisposable: [scratch, '**/*.tmp']\n"
FOLDERS = (
    *("uploads", "store", "scratch", "dist", "coverage", "node_modules", "__pycache__", ".next", ".git", "migrations"),
    *("-C", "two\nlines", "caf\udce9", " ", f"x\n{'0' * 64}  .", ".sextant-set-aside"),
)
STEMS = (
    "travel",
    "-rf",
    "--help",
    "9.41\u202fAM",
    "写真\u3000一",
    "a\nb",
    "\n",
    "\\n",
    "*",
    "$(x)'\"",
    ".env",
    "n" * 240,
)
ENDINGS = ("", "", ".pdf", ".db", ".json", ".py", ".log", ".pyc", ".tmp", " ", "\n", "\r", ".from-container")
SIBLINGS = ("-wal", "-journal", "-shm", ".from-container")


class Written(NamedTuple):
    kind: str
    content: bytes
    mode: int


def generate(seed, count=60):
    """Return files by name. A hard link has the content and mode of the file before it."""
    draw = random.Random(seed)
    files = {}
    name = ""
    while len(files) < count:
        last = files.get(name)
        if last and len(name) < 100 and draw.random() < 0.2:
            name += draw.choice(SIBLINGS)
        else:
            noise = os.fsdecode(b"f" + draw.randbytes(8).translate(None, b"/\0"))
            stem = noise if draw.random() < 0.2 else draw.choice(STEMS)
            name = "/".join([*draw.choices(FOLDERS, k=draw.choice((0, 0, 1, 1, 2))), stem + draw.choice(ENDINGS)])
        if name in files:
            name = ""
        elif draw.random() < 0.1:
            files[name] = Written("link", draw.choice((b"/no/where", b"..", b"main.py", b"\xff\n" * 80)), 0o777)
        elif last and last.kind == "file" and draw.random() < 0.1:
            files[name] = last._replace(kind="hard link")
        else:
            content = draw.choice((b"", b"SQLite format 3\0", b"text")) + draw.randbytes(draw.choice((0, 9, 512, 5000)))
            mode = draw.choice((0o600, 0o644, 0o755, draw.randrange(0o10000) | 0o400))
            is_log = name.endswith(SIBLINGS)  # an empty one beside a database is SQLite's
            files[name] = Written("file", content or b"text" * is_log, mode)
    return files


def write_all(root, files):
    last = None
    for name, (kind, content, mode) in files.items():
        path = root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        if kind == "link":
            path.symlink_to(os.fsdecode(content))
        elif kind == "hard link":
            path.hardlink_to(last)
        else:
            path.write_bytes(content)
            path.chmod(mode)
            os.utime(path, (1, 1))  # as after unpacking an archive
        last = path


def set_aside(folder):
    """Return the members of a folder's archives, with their names."""
    members = []
    for path in sorted(folder.glob(".sextant-set-aside/v1-*.tar")):
        with tarfile.open(path) as archive:
            for member in archive:
                content = os.fsencode(member.linkname) if member.issym() else archive.extractfile(member).read()
                members.append((member.name, Written("link" if member.issym() else "file", content, member.mode)))
    return members


def lost(folder, files):
    """Return the files that are not disposable, and nowhere to be found with their content and no wider mode."""
    from sextant._tools.project.copy_back.names import with_suffix  # a container has no Sextant

    archived = set_aside(folder)

    def is_found(name, wanted):
        paths = (folder / with_suffix(name, ending) for ending in ("", ".from-container", ".2.from-container"))
        regular = filter(os.path.isfile, paths)  # a name may be too long for Path.is_file
        found = [Written("file", path.read_bytes(), path.stat().st_mode & 0o7777) for path in regular]
        found += [member for other, member in archived if other == name]
        same = (one for one in found if (one.kind == "link", one.content) == (wanted.kind == "link", wanted.content))
        return any(not one.mode & ~wanted.mode for one in same)

    def is_disposable(name):
        return not name.startswith("store/") and (name.startswith("scratch/") or name.endswith(".tmp"))

    return [name for name, wanted in files.items() if not is_disposable(name) and not is_found(name, wanted)]


if __name__ == "__main__":
    write_all(Path(), generate(int(sys.argv[1]), int(sys.argv[2])))
