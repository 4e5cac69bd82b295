"""Mounts the files that came with a container's ``create``: a project's secrets and configs. These functions block."""

import os
from collections.abc import Mapping
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux.privileges import is_in_user_namespace
from sextant._systems.containers.docker.errors import DockerError
from sextant._systems.containers.docker.model.extension import GivenFile
from sextant._systems.containers.runtime.keep_id import trees
from sextant._systems.containers.runtime.keep_id.ids import ROOT


def mount_files(spec: JSONObject, files: Mapping[str, GivenFile], directory: Path) -> None:
    """Add ``files`` to an OCI spec. Those that ``directory`` lacks, as after a restore, are written first."""
    if not directory.exists():
        directory.mkdir(mode=0o700)
        if is_in_user_namespace():
            trees.write_record(directory, trees.Record(ROOT))
    spec["mounts"] = [mount for mount in spec["mounts"] if mount["destination"] not in files]
    for number, (target, file) in enumerate(sorted(files.items())):
        path = directory / str(number)
        if not path.exists():
            _write(file, path, target)
        options = ["bind", "nosuid", "nodev", "rw" if file.writable else "ro"]
        spec["mounts"].append({"destination": target, "type": "bind", "source": str(path), "options": options})


def _write(file: GivenFile, path: Path, target: str) -> None:
    staged = path.with_suffix(".new")
    try:
        with staged.open("wb") as stream:
            stream.write(file.content)
            stream.flush()
            os.fchown(stream.fileno(), file.uid, file.gid)
            os.fchmod(stream.fileno(), file.mode & 0o777)
            os.fsync(stream.fileno())
    except OSError as error:
        raise DockerError(f"cannot create {target} for {file.uid}:{file.gid}: {error.strerror}") from error
    staged.replace(path)
