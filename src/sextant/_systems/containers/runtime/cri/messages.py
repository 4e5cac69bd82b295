"""Rendering sandboxes and containers as CRI messages, and the filters of the list calls."""

from collections.abc import Iterable
from typing import Any

from sextant._systems.containers.runtime.image.store import ImageStore
from sextant._systems.containers.runtime.pods.state import Container, Sandbox

_ROOT = "linux"


def sandbox_item(sandbox: Sandbox) -> dict[str, Any]:
    return {
        "id": sandbox.id,
        "metadata": sandbox.metadata,
        "state": sandbox.state,
        "createdAt": sandbox.created_at,
        "labels": sandbox.config.get("labels") or {},
        "annotations": sandbox.config.get("annotations") or {},
        "runtimeHandler": sandbox.handler,
    }


def sandbox_status(sandbox: Sandbox) -> dict[str, Any]:
    context = ((sandbox.config.get(_ROOT) or {}).get("securityContext") or {}).get("namespaceOptions") or {}
    options = {"network": "POD", "pid": "POD", "ipc": "POD", **context}
    network = {"ip": sandbox.address} if sandbox.address else {}
    return {**sandbox_item(sandbox), "network": network, "linux": {"namespaces": {"options": options}}}


def container_item(container: Container) -> dict[str, Any]:
    return {
        "id": container.id,
        "podSandboxId": container.sandbox_id,
        "metadata": container.metadata,
        "image": container.config.get("image") or {},
        "imageRef": container.image_id,
        "imageId": container.image_id,
        "state": container.state,
        "createdAt": container.created_at,
        "labels": container.config.get("labels") or {},
        "annotations": container.config.get("annotations") or {},
    }


def container_status(container: Container, images: ImageStore) -> dict[str, Any]:
    image = images.find(container.image_id)
    reference = (image.digests[0] if image.digests else image.id) if image else container.image_id
    resources = (container.config.get(_ROOT) or {}).get("resources") or {}
    document = container_item(container)
    del document["podSandboxId"]
    return {
        **document,
        "imageRef": reference,
        "image": {**document["image"], **({"image": image.tags[0]} if image and image.tags else {})},
        "stopSignal": container.config.get("stopSignal"),
        "startedAt": container.started_at,
        "finishedAt": container.finished_at,
        "exitCode": container.exit_code,
        "reason": container.reason,
        "message": container.message,
        "mounts": container.config.get("mounts") or [],
        "logPath": container.log_path,
        "resources": {"linux": resources},
        "user": container.user,
    }


def labelled[Listed: (Sandbox, Container)](candidates: Iterable[Listed], given: dict[str, Any]) -> list[Listed]:
    """Return the sandboxes or containers that have the labels of the CRI list filter ``given``."""
    wanted = (given.get("labelSelector") or {}).items()
    return [candidate for candidate in candidates if wanted <= (candidate.config.get("labels") or {}).items()]


def matches(item: dict[str, Any], given: dict[str, Any]) -> bool:
    """Whether a sandbox or container, as a CRI message, matches the common fields of the CRI list filter ``given``.

    An id prefix matches too.
    """
    if given.get("id") and not str(item["id"]).startswith(str(given["id"])):
        return False
    wanted = _wanted_state(given, item)
    if wanted and item["state"] != wanted:
        return False
    if given.get("podSandboxId") and not str(item.get("podSandboxId", "")).startswith(str(given["podSandboxId"])):
        return False
    labels = item["labels"]
    return all(labels.get(key) == value for key, value in (given.get("labelSelector") or {}).items())


def _wanted_state(given: dict[str, Any], item: dict[str, Any]) -> str:
    """Return the state that the CRI list filter ``given`` selects, or "" for any state.

    proto3 omits the zero enum value, so an empty state means created if ``item`` is a container, else ready.
    """
    value = given.get("state")
    if value is None:
        return ""
    zero = "CONTAINER_CREATED" if "podSandboxId" in item else "SANDBOX_READY"
    return str(value.get("state", zero))
