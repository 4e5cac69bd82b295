"""Files and directories whose access control list (ACL) admits only the current user.

Lists are written and read in the Security Descriptor Definition Language. ``D:P(A;OICI;FA;;;SID)`` is a list that
inherits nothing (P) and allows (A) full access (FA) to SID, also for new files and directories inside (OICI).

FAT and some network drives accept a list and do not keep it. So each is read back before anything is written.
"""

import ctypes
import errno
import os
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from ctypes import byref
from ctypes.wintypes import BOOL, DWORD, HANDLE, LPVOID, LPWSTR
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from sextant._shared.foundation.platform.windows import api

if sys.platform == "win32":
    import msvcrt

assert sys.platform == "win32" or not TYPE_CHECKING

_SDDL_REVISION = 1
_DACL_INFORMATION = 4
_CURRENT_PROCESS = HANDLE(-1)
_TOKEN_QUERY = 8
_TOKEN_USER = 1
_ACCESS = {os.O_RDONLY: 0x80000000, os.O_WRONLY: 0x40000080, os.O_RDWR: 0xC0000000}
"""GENERIC_READ and GENERIC_WRITE. A writer also gets FILE_READ_ATTRIBUTES, for ``fstat``."""
_SHARE_READ_WRITE_DELETE = 7
_CREATE_NEW, _OPEN_EXISTING, _TRUNCATE_EXISTING = 1, 3, 5
_ATTRIBUTE_NORMAL = 0x80
_MAX_DESCRIPTOR_BYTES = 1 << 16
_PRIVILEGED = frozenset({"SY", "BA", "OW"})
"""The system and the administrators, who can take any file, and the file's owner."""
_ALLOWED = re.compile(r"\([OXZ]?A;(?:[^;]*;){4}([^;)]+)")


class _SecurityAttributes(ctypes.Structure):
    _fields_ = (("length", DWORD), ("descriptor", LPVOID), ("inherits_handle", BOOL))


def open_file(path: Path, flags: int) -> int:
    """Like ``os.open``, but a new file is private, and the file can be renamed and deleted while it is open."""
    if flags & os.O_CREAT:
        try:
            return _create_file(path, flags)
        except FileExistsError:
            if flags & os.O_EXCL:
                raise
    return _open(path, flags, _TRUNCATE_EXISTING if flags & os.O_TRUNC else _OPEN_EXISTING, None)


def _open(path: Path, flags: int, disposition: int, attributes: object) -> int:
    access = DWORD(_ACCESS[flags & (os.O_WRONLY | os.O_RDWR)])
    with _naming(path):
        handle = api.open_handle(
            "CreateFileW", str(path), access, _SHARE_READ_WRITE_DELETE, attributes, disposition, _ATTRIBUTE_NORMAL, None
        )
    assert handle.value is not None
    return msvcrt.open_osfhandle(handle.value, flags & os.O_APPEND | os.O_NOINHERIT)


def _create_file(path: Path, flags: int) -> int:
    with _owner_only(is_directory=False) as attributes:
        descriptor = _open(path, flags, _CREATE_NEW, byref(attributes))
    try:
        _require_private(path)
    except OSError:
        os.close(descriptor)
        path.unlink()
        raise
    return descriptor


def create_directory(path: Path) -> None:
    with _naming(path), _owner_only(is_directory=True) as attributes:
        api.call("kernel32", "CreateDirectoryW", str(path), byref(attributes))
    try:
        _require_private(path)
    except OSError:
        path.rmdir()
        raise


def restrict(path: Path) -> None:
    """Replace the list of ``path``. What is already in a directory keeps its own."""
    with _naming(path), _owner_only(is_directory=path.is_dir()) as attributes:
        api.call("advapi32", "SetFileSecurityW", str(path), _DACL_INFORMATION, LPVOID(attributes.descriptor))
    _require_private(path)


def is_private(path: Path) -> bool:
    found = ctypes.create_string_buffer(_MAX_DESCRIPTOR_BYTES)
    with _naming(path):
        api.call("advapi32", "GetFileSecurityW", str(path), _DACL_INFORMATION, found, len(found), byref(DWORD()))
    with _owner_only(is_directory=False) as attributes:
        user = _trustees(LPVOID(attributes.descriptor))  # as the system spells it: some accounts have an alias
    allowed = _trustees(found)
    return bool(allowed) and allowed <= user | _PRIVILEGED  # a file without a list is open to all


def _require_private(path: Path) -> None:
    if not is_private(path):
        raise PermissionError(errno.EACCES, "this drive cannot keep a file private; use one with NTFS", str(path))


@contextmanager
def _naming(path: Path) -> Iterator[None]:
    """Add ``path`` to the error of a call."""
    if "\0" in str(path):  # ctypes would cut the name there
        raise ValueError("embedded null character")
    try:
        yield
    except OSError as error:
        error.filename = str(path)
        raise


@contextmanager
def _owner_only(*, is_directory: bool) -> Iterator[_SecurityAttributes]:
    text = f"D:P(A;{'OICI' if is_directory else ''};FA;;;{_user_sid()})"
    descriptor = LPVOID()
    parse = "ConvertStringSecurityDescriptorToSecurityDescriptorW"
    api.call("advapi32", parse, text, _SDDL_REVISION, byref(descriptor), None)
    try:
        yield _SecurityAttributes(ctypes.sizeof(_SecurityAttributes), descriptor, False)
    finally:
        api.library("kernel32").LocalFree(descriptor)


def _trustees(descriptor: object) -> set[str]:
    """Return the accounts to which a security descriptor allows anything."""
    text = LPWSTR()
    render = "ConvertSecurityDescriptorToStringSecurityDescriptorW"
    api.call("advapi32", render, descriptor, _SDDL_REVISION, _DACL_INFORMATION, byref(text), None)
    return set(_ALLOWED.findall(_take(text)))


@cache
def _user_sid() -> str:
    token, text = HANDLE(), LPWSTR()
    user = ctypes.create_string_buffer(256)  # a TOKEN_USER, which starts with a pointer to the SID behind it
    api.call("advapi32", "OpenProcessToken", _CURRENT_PROCESS, _TOKEN_QUERY, byref(token))
    try:
        api.call("advapi32", "GetTokenInformation", token, _TOKEN_USER, user, len(user), byref(DWORD()))
    finally:
        api.close_handle(token)
    api.call("advapi32", "ConvertSidToStringSidW", LPVOID.from_buffer(user), byref(text))
    return _take(text)


def _take(text: LPWSTR) -> str:
    """Return a string that the system has allocated, and free it."""
    value = text.value or ""
    api.library("kernel32").LocalFree(text)
    return value
