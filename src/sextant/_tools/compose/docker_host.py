"""The settings of Docker's client: which machine it acts on, and how it lists containers."""

import ipaddress
import json
import os
from pathlib import Path
from urllib.parse import urlsplit

from sextant._tools.compose.errors import RefusalError

_ONLY_HERE = "Sextant acts only on this machine's cluster"
_USE_DEFAULT = f"{_ONLY_HERE}: set DOCKER_CONTEXT=default for that"


def require_this_machine() -> None:
    """Refuse a command that Docker would send to another machine: its ``down -v`` is not meant for this one."""
    host = os.environ.get("DOCKER_HOST", "").strip()
    if host and not _is_local(host):
        raise RefusalError(f"DOCKER_HOST names another machine, and {_ONLY_HERE}: unset it for that")
    folder = config_folder()
    try:
        context = os.environ.get("DOCKER_CONTEXT") or ("" if host else _setting("currentContext"))
        is_local = context in ("", "default") or _is_local(_host_of(folder, context))
    except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
        raise RefusalError(f"Docker's context cannot be read from {folder}: {error}\n{_USE_DEFAULT}") from error
    if not is_local:
        raise RefusalError(f'the Docker context "{context}" names another machine, and {_USE_DEFAULT}')


def default_ps_format() -> str:
    try:
        return _setting("psFormat") or "table"
    except (OSError, ValueError, AttributeError) as error:
        raise RefusalError(f"{config_folder() / 'config.json'} cannot be read: {error}") from error


def config_folder() -> Path:
    return Path(os.environ.get("DOCKER_CONFIG") or Path.home() / ".docker")


def _setting(key: str) -> str:
    file = config_folder() / "config.json"
    data = file.read_bytes() if os.access(file, os.R_OK) else b""
    return str(json.loads(data).get(key) or "") if data.strip() else ""


def _host_of(folder: Path, context: str) -> str:
    return str(json.loads(context_file(folder, context).read_bytes())["Endpoints"]["docker"]["Host"])


def context_file(folder: Path, context: str) -> Path:
    import hashlib

    return folder / "contexts/meta" / hashlib.sha256(context.encode()).hexdigest() / "meta.json"


def _is_local(host: str) -> bool:
    """Whether an engine's address is a socket or loopback. SSH to a port of loopback usually leads to a guest."""
    try:
        url = urlsplit(host if "://" in host else f"tcp://{host}")
        if url.scheme != "tcp":
            return url.scheme in ("unix", "fd")
        return not url.hostname or url.hostname == "localhost" or ipaddress.ip_address(url.hostname).is_loopback
    except ValueError:
        return False
