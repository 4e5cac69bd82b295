"""The user's folders: XDG's on Linux and, as with most command-line tools, on macOS; AppData on Windows."""

import os
import sys
from collections.abc import Mapping
from pathlib import Path


def state_home() -> Path:
    return _folder("XDG_STATE_HOME", "LOCALAPPDATA", ".local/state")


def cache_home() -> Path:
    return _folder("XDG_CACHE_HOME", "LOCALAPPDATA", ".cache")


def config_home() -> Path:
    return _folder("XDG_CONFIG_HOME", "APPDATA", ".config")


def kube_home() -> Path:
    """Return the home directory in which kubectl looks for ``.kube``."""
    if sys.platform == "win32":
        return windows_kube_home(os.environ)
    return Path.home()


def windows_kube_home(environ: Mapping[str, str]) -> Path:
    """Choose among the three homes of a Windows user, in the orders of client-go's ``homedir.HomeDir``."""
    home, profile = environ.get("HOME"), environ.get("USERPROFILE")
    drive, path = environ.get("HOMEDRIVE"), environ.get("HOMEPATH")
    on_drive = drive + path if drive and path else None
    for folder in filter(None, (home, on_drive, profile)):
        if os.access(Path(folder, ".kube", "config"), os.F_OK):
            return Path(folder)
    named = [Path(folder) for folder in (home, profile, on_drive) if folder]
    writable = [folder for folder in named if os.access(folder, os.W_OK)]
    return (writable or named or [Path.home()])[0]


def _folder(variable: str, windows_variable: str, below_home: str) -> Path:
    chosen = os.environ.get(variable)
    if sys.platform == "win32":
        chosen = chosen or os.environ.get(windows_variable)
    return Path(chosen or Path.home() / below_home)
