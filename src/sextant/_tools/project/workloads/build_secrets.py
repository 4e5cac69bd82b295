"""Reads a service's ``build.secrets`` and ``build.ssh``.

As in Docker Compose, an unset variable gives an empty secret, and an absent SSH agent fails only a build that runs.
"""

import os
from pathlib import Path

from sextant._shared.images.building.secrets import BuildSecrets
from sextant._tools.project.compose_file.loading import Model
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.project.trust.build_grants import ssh_sources
from sextant._tools.project.workloads.service import Service

_MAX_BYTES = 1 << 20


def take_secrets(service: Service, model: Model, boundary: Boundary) -> BuildSecrets:
    values: dict[str, bytes] = {}
    for entry in service.take("build.secrets", ()):
        key = entry.pop("source")
        name = entry.pop("target", "") or key
        variable = model.document["secrets"][key].get("environment")
        if variable and variable not in model.variables:
            service.warn(f"the build secret {key} is empty: the variable {variable} is not set", "build.secrets")
        try:
            values[name] = _read(key, model, boundary)
        except DevError as error:
            service.refuse(f"the build secret {key}: {error}", "build.secrets")
        if entry:  # as in Docker, where the Dockerfile's mount has the owner and the mode
            service.warn(f"ignoring build.secrets.{', build.secrets.'.join(sorted(entry))}", "build.secrets")
    return BuildSecrets(values, ssh_sources(service.take("build.ssh", ())))


def _read(key: str, model: Model, boundary: Boundary) -> bytes:
    definition = model.document["secrets"][key]
    if variable := definition.get("environment"):
        return os.fsencode(model.variables.get(variable, ""))
    if "file" not in definition:
        raise DevError("it is external")
    path = Path(definition["file"])
    try:
        content = boundary.read(path, _MAX_BYTES + 1)
    except OSError as error:
        raise DevError(f"{path} cannot be read: {error.strerror}") from error
    if len(content) > _MAX_BYTES:
        raise DevError(f"{path} is larger than 1 MiB")
    return content
