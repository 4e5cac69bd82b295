"""The settings of an image that buildah drops or stores in another form than BuildKit."""

import re
from collections.abc import Iterable

from sextant._shared.foundation.formats.go.durations import parse_nanoseconds
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.dockerfile import Dockerfile, Instruction, paths_of
from sextant._shared.images.errors import InvalidArgumentError

_PORT_RANGE = re.compile(r"(\d{1,5})-(\d{1,5})(/\w+)")


def lost_settings(dockerfile: Dockerfile, base: JSONObject, built: JSONObject) -> JSONObject:
    """Return the image's ``HEALTHCHECK``, ``ONBUILD`` and ``SHELL``, which OCI's format lacks.

    ``base`` has the settings of the base image, and ``built`` those that buildah has stored in Docker's format.
    """
    last = {step.keyword: step for stage in dockerfile.ancestry(dockerfile.final_stage) for step in stage.instructions}
    health_check = built.get("Healthcheck") or base.get("Healthcheck")
    if health_check and "HEALTHCHECK" in last:
        health_check = health_check | _start_interval(last["HEALTHCHECK"], dockerfile)
    shell = paths_of(last["SHELL"]) if "SHELL" in last else None
    settings = {"Healthcheck": health_check, "OnBuild": built.get("OnBuild"), "Shell": shell}
    return {key: value for key, value in settings.items() if value}


def _start_interval(health_check: Instruction, dockerfile: Dockerfile) -> dict[str, int]:
    flags = dict(flag.partition("=")[::2] for flag in health_check.flags)
    try:
        interval = parse_nanoseconds(flags.get("--start-interval", "0s").strip("\"'"))
    except ValueError as error:
        raise InvalidArgumentError(f"{dockerfile.path}:{health_check.line}: --start-interval: {error}") from error
    return {"StartInterval": interval} if interval else {}


def single_ports(exposed: Iterable[str]) -> dict[str, JSONObject]:
    """Return an image's ``ExposedPorts`` with each range replaced by its ports, and protocols in lower case."""
    ports = []
    for name in map(str.lower, exposed):
        if span := _PORT_RANGE.fullmatch(name):
            ports += [f"{port}{span[3]}" for port in range(int(span[1]), int(span[2]) + 1)]
        else:
            ports.append(name)
    return {port: {} for port in ports}
