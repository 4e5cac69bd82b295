"""The engine's volumes, their claims and their users."""

from collections.abc import Iterable

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.compose.engine.project import Container, Project


def list_volumes(project: Project) -> dict[str, JSONObject]:
    return {volume["Name"]: volume for volume in project.engine.get("/volumes")["Volumes"] or ()}


def claim_of(project: Project, volume: JSONObject) -> str:
    """Return the claim that was named for a volume, if that is in the project's namespace."""
    extension = volume.get("Sextant") or {}
    return str(extension["Claim"]) if project.place and extension.get("Namespace") == project.place[1] else ""


def mounted(containers: Iterable[Container]) -> set[str]:
    return {mount["Name"] for one in containers for mount in one.summary["Mounts"] if mount["Type"] == "volume"}
