"""Recognises the files of a project that hold secrets, which stay out of the images that have no Dockerfile."""

import os
import re
import stat
from collections.abc import Iterable
from functools import lru_cache
from pathlib import Path

from sextant._shared.foundation.formats import yamlio
from sextant._shared.images.building.dockerignore import FILE_NAME, DockerIgnore
from sextant._tools.project.sources.python_metadata import text_of, text_to_search
from sextant._tools.project.sources.watching import CONFLICT_SUFFIX

_CREDENTIALS = re.compile(
    r"\.env(\.(?!example$|sample$|template$).+)?|\.(env|net|pypi)rc|id_(rsa|ecdsa|ed25519)|.+\.key|credentials\.json"
    r"|(?!(example|sample|template)\.).+\.(p12|pfx|ppk|tfstate)|\.git-credentials|\.pgpass",
    re.IGNORECASE,
)
_ENV_FILE = re.compile(r"(?!(example|sample|template)\.).+\.env", re.IGNORECASE)
_COPY_SUFFIX = re.compile(rf"(\.\d+)?{re.escape(CONFLICT_SUFFIX)}$")
_CREDENTIAL_FOLDERS = frozenset({".aws", ".ssh"})
PEM_SUFFIXES = (".pem", ".crt", ".cer")
_SECRET_CONTENT = re.compile(
    r"""(?mx)^-----BEGIN\ [A-Z\d\ ]*PRIVATE\ KEY(\ BLOCK)?-----\r?$    # PEM, OpenSSH, PGP
      | "private_key":\ ?"-----BEGIN                                  # a service account of Google Cloud
      | ^[ \t]*+client-key-data:\ \w                                  # a kubeconfig
      | ^AGE-SECRET-KEY-1
      | ^(//\S*:)?_auth(Token)?\ ?=\ ?"?\w                            # a login to an npm registry
    """
)
# A build needs these even if they quote a key.
_SOURCE_SUFFIX = re.compile(r"\.(pyi?|[cm]?[jt]sx?|vue|svelte|go|java|kts?|rs|[ch]|sh|html|s?css|mdx?|rst)")
_LARGEST_KEY_FILE = 32 << 10


def holds_credentials(file: Path, directory: Path | None = None) -> bool:
    """Whether a file is named like one with secrets, or has a private key or a login in it. Links are not followed.

    Below the project's ``directory``, the names of its folders count too.
    """
    if directory is not None and _is_in_credential_folder(directory, file):
        return True
    name = _COPY_SUFFIX.sub("", file.name)
    is_pem = file.suffix in PEM_SUFFIXES and not file.is_symlink() and os.access(file, os.R_OK)
    if is_credential_file(name) or (is_pem and "PRIVATE KEY-----" in text_to_search(file)):
        return True
    is_own_npmrc = file.name == ".npmrc" and file.parent == directory  # a generated Dockerfile has a rule for it
    if is_own_npmrc or _SOURCE_SUFFIX.fullmatch(file.suffix):
        return False
    try:
        status = file.lstat()
        if not stat.S_ISREG(status.st_mode):
            return False
        version = (status.st_mtime_ns, status.st_ctime_ns, status.st_size)
        if _ENV_FILE.fullmatch(name):
            return _is_text(file, version)  # Babylon.js has textures of this name
        return status.st_size <= _LARGEST_KEY_FILE and _has_secret_content(file, version)
    except FileNotFoundError, NotADirectoryError, PermissionError:  # a build cannot read it either
        return False


@lru_cache(maxsize=1 << 16)
def _has_secret_content(file: Path, _version: tuple[int, ...]) -> bool:
    """Whether a file's text has a private key or a login.

    The result is cached for each version of the file, since a watched folder is scanned again and again.
    """
    return _SECRET_CONTENT.search(text_to_search(file)) is not None


@lru_cache(maxsize=1 << 10)
def _is_text(file: Path, _version: tuple[int, ...]) -> bool:
    return "\0" not in yamlio.decode(file.read_bytes(), "replace")  # a shell on Windows may have written UTF-16


def is_credential_file(name: str) -> bool:
    return _CREDENTIALS.fullmatch(name) is not None


def _is_in_credential_folder(directory: Path, file: Path) -> bool:
    folders = file.parts[len(directory.parts) : -1]
    return not _CREDENTIAL_FOLDERS.isdisjoint(folders) and file.is_relative_to(directory)


def withheld_files(directory: Path, files: Iterable[Path], *, is_served: bool = False) -> list[str]:
    """Return the names of those of a folder's ``files`` that hold secrets, unless a ``!`` rule asks for them.

    Files in Git are not withheld either, except from a folder that ``is_served`` as it is.
    """
    found = [file for file in files if holds_credentials(file, directory) and not file.is_symlink()]
    if not found:
        return []
    unasked = DockerIgnore(directory, ["**", *text_of(directory / FILE_NAME).splitlines()])
    names = (str(file.relative_to(directory)) for file in found if unasked.excludes(file))
    return sorted(name for name in names if is_served or not is_published(directory, name))


def files_to_mount(directory: Path, files: Iterable[Path]) -> list[str]:
    """Return the withheld files, except copies from a container.

    Mounting a key that a program has made at its start would replace its pod, which would then make the next one.
    """
    return [name for name in withheld_files(directory, files) if not name.endswith(CONFLICT_SUFFIX)]


def is_published(directory: Path, name: str) -> bool:
    """Whether a file is in the Git repository, and so holds defaults and not the user's secrets.

    Git is not run, as a repository's configuration can make it run programs. Its index lists paths in plain text.
    """
    for root in (directory, *directory.parents):
        if (index := _git_directory(root) / "index").is_file():
            path = os.fsencode((directory / name).relative_to(root))
            return len(path).to_bytes(2, "big") + path + b"\0" in index.read_bytes()
    return False


def _git_directory(root: Path) -> Path:
    """Return a repository's Git directory.

    In a submodule or a linked work tree, ``.git`` is a file that names the directory.
    """
    link = re.match(r"gitdir: ([^\r\n]+)", text_of(root / ".git"))
    return root / (link[1] if link else ".git")
