"""Makes a context of Docker's client that names the engine, and selects it, as ``docker context`` would."""

import json
import os
import stat
from pathlib import Path

from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.compose.docker_host import config_folder, context_file
from sextant._tools.compose.errors import RefusalError

NAME = "sextant"
_DESCRIPTION = "The Docker engine of Sextant's local cluster"


def use_context(host: str) -> str:
    """Point the context at ``host``, select it, and return the name of the context that was selected before."""
    folder = config_folder()
    settings_file = (folder / "config.json").resolve()  # it may be a link into the user's repository of dot files
    meta_file = context_file(folder, NAME)
    settings = _read(settings_file)
    existing = _read(meta_file)
    if existing and not _is_ours(existing, host):
        raise RefusalError(f"Docker already has another context called {NAME}: 'docker context rm {NAME}' removes it")
    endpoints = {"docker": {"Host": host, "SkipTLSVerify": False}}
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    meta_file.parent.mkdir(parents=True, exist_ok=True)
    write_atomic(
        meta_file, json.dumps({"Name": NAME, "Metadata": {"Description": _DESCRIPTION}, "Endpoints": endpoints})
    )
    former = str(settings.get("currentContext") or "default")
    if former != NAME:
        _rewrite(settings_file, json.dumps(settings | {"currentContext": NAME}, indent="\t") + "\n")
    return former


def _rewrite(file: Path, text: str) -> None:
    """Keep a file's mode and owner. Under ``sudo -E``, the user would otherwise lose the logins in it to root."""
    before = file.stat() if file.exists() else None
    write_atomic(file, text, stat.S_IMODE(before.st_mode) if before else 0o600)
    if before and os.geteuid() == 0:
        os.chown(file, before.st_uid, before.st_gid, follow_symlinks=False)


def _is_ours(context: JSONObject, host: str) -> bool:
    is_made_here = (context.get("Metadata") or {}).get("Description") == _DESCRIPTION
    return is_made_here or (context.get("Endpoints") or {}).get("docker", {}).get("Host") == host


def _read(file: Path) -> JSONObject:
    """Read a file of Docker's client. One that is damaged is not replaced, as it may hold the user's logins."""
    data = file.read_bytes() if file.exists() else b""
    try:
        document = json.loads(data) if data.strip() else {}
    except ValueError as error:
        raise RefusalError(f"{file} cannot be read, so it is left as it is: {error}") from error
    if not isinstance(document, dict):
        raise RefusalError(f"{file} has no JSON object, so it is left as it is")
    return document
