"""Pins the base and tool images of a pipeline by digest.

Build code reaches the registry, so it can move any tag there. No tag is therefore believed: the digest of a base image
is in the pipeline's file, and that of a tool image in a ConfigMap that no step can write.
"""

import re
from pathlib import Path

from sextant._shared.images.building.steps import Progress
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._shared.kube.client.rest import RestClient
from sextant._tools.dev.delivery.manifests import PIPELINE, Flow, manifest
from sextant._tools.dev.delivery.tools import ToolImages

_RECORD = "sextant-pipeline-tools"
_RECORD_NAMESPACE = "kube-system"
# --build-context=python:3=docker-image://localhost:5000/sextant/bases/docker.io/library/python:3
_BASE_OPTION = re.compile(r"--build-context=(?P<name>[^\s=]+)=docker-image://(?P<image>[^\s\"',]*\w)")


def pin_kept_bases(flow: Flow, directory: Path, say: Progress) -> None:
    """Point the pipeline's file at the copies of the base images that ``flow`` has, and keep the rest of its text."""
    planned = dict(_BASE_OPTION.findall(flow.files()[PIPELINE]))
    registry = flow.image.partition("/")[0]
    file = directory / PIPELINE

    def pinned(option: re.Match[str]) -> str:
        name, image = option.groups()
        is_written_by_init = image == name or "/sextant/bases/" in image
        if name not in planned or not is_written_by_init:
            if image.startswith(f"{registry}/") and "@" not in image:
                say(f"warning: {file} takes {image} by a tag, which build code can move: add its digest")
            return option[0]
        if planned[name] != image:
            say(f"pinned {name} to {planned[name]} in {file}")
        return option[0].removesuffix(image) + str(planned[name])

    before = file.read_bytes().decode(errors="surrogateescape")
    after = _BASE_OPTION.sub(pinned, before)
    if after != before:
        file.write_bytes(after.encode(errors="surrogateescape"))


async def pinned_tool_image(client: RestClient, images: ToolImages, kind: str) -> str:
    """Return ``NAME@DIGEST`` of a tool image that ``init`` has built, now or earlier."""
    key = f"v1.{kind}"
    record = await find(client, CONFIGMAPS, _RECORD, _RECORD_NAMESPACE) or {}
    image = await images.ensure(kind, built=(record.get("data") or {}).get(key, ""))
    entry = manifest(CONFIGMAPS, _RECORD, _RECORD_NAMESPACE, data={key: image})
    await client.apply(CONFIGMAPS, entry, field_manager=f"{_RECORD}-{kind}", force=True)
    return image
