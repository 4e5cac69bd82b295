"""The container attributes that ``k8s_attributes`` adds."""

from collections.abc import Mapping
from typing import Any, Final

from sextant._shared.foundation.formats.regex import Regex
from sextant._systems.collector.ottl.values import Map, Value

_IMAGE: Final = Regex(r"(?P<name>(?:[^/\s]+/)*[^:@/\s]+)(?::(?P<tag>[^@\s]+))?(?:@(?P<digest>[^\s]+))?")


def add_container(attributes: Map, pod: Mapping[str, Any], wanted: frozenset[str]) -> None:
    """Add the ``wanted`` container attributes of ``pod`` to a resource's ``attributes``.

    The container is the one that the resource's attributes name, or the pod's only container.
    """
    specs = {
        container["name"]: container
        for key in ("initContainers", "containers")
        for container in pod["spec"].get(key) or ()
    }
    statuses = [
        entry
        for key in ("containerStatuses", "initContainerStatuses")
        for entry in (pod.get("status") or {}).get(key) or ()
    ]
    name, id_ = attributes.get("k8s.container.name"), attributes.get("container.id")
    if not name and id_:
        name = next((status["name"] for status in statuses if plain_id(status) == id_), None)
    elif not name and len(specs) == 1:
        name = next(iter(specs))
    if not isinstance(name, str) or name not in specs:
        return
    for key, value in _described(pod, specs[name]).items():
        if key in wanted and value:
            add_missing(attributes, key, value)
    runs = {int(status.get("restartCount", 0)): status for status in statuses if status["name"] == name}
    run = attributes.get("k8s.container.restart_count")
    status = runs.get(int(str(run)) if str(run).isdigit() else max(runs, default=-1))
    if status is not None and "container.id" in wanted and plain_id(status):
        add_missing(attributes, "container.id", plain_id(status))
    if status is not None and "container.image.repo_digests" in wanted:
        image = str(status.get("imageID", "")).rpartition("://")[2]
        if "@" in image:
            add_missing(attributes, "container.image.repo_digests", [image])


def _described(pod: Mapping[str, Any], spec: Mapping[str, Any]) -> dict[str, Value]:
    """Return a container's attributes from the pod spec."""
    metadata = pod["metadata"]
    found: dict[str, Value] = {
        "k8s.container.name": spec["name"],
        "service.instance.id": f"{metadata.get('namespace', '')}.{metadata['name']}.{spec['name']}",
    }
    name, tag, digest = image_parts(spec.get("image") or "")
    if not name:
        return found
    found |= {
        "container.image.name": name,
        "container.image.tag": tag or "latest",
        "container.image.tags": [tag or "latest"],
        "service.version": f"{tag}@{digest}" if tag and digest else tag or digest,
    }
    return found


def image_parts(image: str) -> tuple[str, str, str]:
    """Split an image reference into name, tag and digest. Missing parts are ""."""
    parts = _IMAGE.named_groups(image)
    return ("", "", "") if parts is None else (parts["name"] or "", parts["tag"] or "", parts["digest"] or "")


def plain_id(status: Mapping[str, Any]) -> str:
    """Return a container's ID without its runtime prefix, such as ``containerd://``."""
    return str(status.get("containerID", "")).rpartition("://")[2]


def add_missing(attributes: Map, key: str, value: Value) -> None:
    """Set an attribute unless it already has a non-empty value."""
    if attributes.get(key) in (None, ""):
        attributes.put(key, value)
