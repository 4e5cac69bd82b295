"""The Docker engine's containers, volumes and images, for the verbs that the link has itself."""

import json
import os
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.projects import PROJECT_LABEL
from sextant._systems.containers.docker.access import EngineError, call_engine
from sextant._tools.compose.cluster.session import Session
from sextant._tools.compose.engine.project import place_of


async def call(session: Session, method: str, path: str, **query: object) -> Any:
    return await call_engine(session.layout.docker_socket, method, path, **query)


async def _call_if_served(session: Session, method: str, path: str, **query: object) -> Any:
    """Return None if there is no engine, or with a warning if it fails: Compose's part of a verb works without it."""
    if not os.access(session.layout.docker_socket, os.F_OK):
        return None
    try:
        return await call(session, method, path, **query)
    except EngineError as error:
        session.output.warn(f"only what Compose has made is seen: {error}")
        return None


async def list_containers(session: Session) -> list[JSONObject]:
    return await _call_if_served(session, "GET", "/containers/json", all=True) or []


async def list_volumes(session: Session) -> dict[str, bool]:
    """Return whether a container uses each volume, by name. Those of projects are found by their claims instead."""
    listed = await _call_if_served(session, "GET", "/volumes")
    if not (listed and listed["Volumes"]):
        return {}
    dangling = await call(session, "GET", "/volumes", filters=json.dumps({"dangling": ["true"]}))
    unused = {volume["Name"] for volume in dangling["Volumes"] or ()}
    return {volume["Name"]: volume["Name"] not in unused for volume in listed["Volumes"] if not place_of(volume)}


async def mounted_claims(session: Session) -> set[tuple[str, str]]:
    """Return the namespaces and names of projects' claims that containers use."""
    listed = await _call_if_served(session, "GET", "/volumes", filters=json.dumps({"dangling": ["false"]})) or {}
    extensions = (volume["Sextant"] for volume in listed.get("Volumes") or () if place_of(volume))
    return {(extension["Namespace"], extension["Claim"]) for extension in extensions}


async def prune_volumes(session: Session, *, includes_named: bool) -> list[str]:
    filters = json.dumps({"all": [str(includes_named).lower()], "label!": [PROJECT_LABEL]})
    report = await _call_if_served(session, "POST", "/volumes/prune", filters=filters) or {}
    return report.get("VolumesDeleted") or []


async def prune_images(session: Session) -> list[str]:
    report = await _call_if_served(session, "POST", "/images/prune") or {}
    return [entry["Deleted"] for entry in report.get("ImagesDeleted") or () if entry.get("Deleted")]
