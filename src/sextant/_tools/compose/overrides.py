"""Flags that change what a Compose file says of a service."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from sextant._tools.compose.definition import Definition
from sextant._tools.project.compose_file.host_paths import HostPaths
from sextant._tools.project.compose_file.schema import PROJECT
from sextant._tools.project.compose_file.shapes import Location, Tally
from sextant._tools.project.errors import DevError


def scaled(definition: Definition, assignments: Sequence[str]) -> Definition:
    """Apply ``--scale SERVICE=NUMBER``."""
    for text in assignments:
        name, _, number = text.partition("=")
        if not (number.isascii() and number.isdecimal() and len(number) < 5):
            raise DevError(f'invalid --scale option "{text}". Should be SERVICE=NUM')
        if not (service := definition.services.get(name)):
            raise DevError(f"no such service: {name}")
        if int(number) > 1 and "container_name" in service:
            raise DevError(f"service {name} cannot have a 'container_name' and several replicas")
        definition = definition.changing(name, deploy=service.get("deploy", {}) | {"replicas": int(number)})
    return definition


def for_one_off(
    definition: Definition, service: str, volumes: Sequence[str], ports: Sequence[str] | None
) -> Definition:
    """Add the mounts of ``run -v``, and replace the ports unless they are None. A path that was typed is allowed."""
    at = Location("the command line", Tally())
    content = PROJECT.expand({"services": {service: {"volumes": list(volumes), "ports": list(ports or ())}}}, at)
    given = PROJECT.complete(HostPaths(Path.cwd(), str(Path.home())).resolve(content), at)["services"][service]
    definition = replace(definition, original=definition)
    mounts = given.get("volumes", [])
    definition = definition.changing(service, volumes=[*definition.services[service].get("volumes", ()), *mounts])
    if ports is not None:
        definition = definition.changing(service, ports=given.get("ports", []))
    names = [mount["source"] for mount in mounts if mount["type"] == "volume" and mount.get("source")]
    document = definition.model.document
    declared = {name: {"name": name} for name in names} | document.get("volumes", {})
    boundary = definition.boundary.allowing(*(Path(mount["source"]) for mount in mounts if mount["type"] == "bind"))
    model = replace(definition.model, document=document | {"volumes": declared})
    return replace(definition, model=model, boundary=boundary)
