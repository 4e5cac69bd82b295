"""Finds, creates, replaces and removes a project's networks."""

import secrets
from collections.abc import Iterable, Mapping
from ipaddress import IPv4Network
from typing import TYPE_CHECKING

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.compose import labels
from sextant._tools.compose.convergence.names import with_suffix
from sextant._tools.compose.convergence.stopping import stop_containers
from sextant._tools.compose.engine.client import CONFLICT, NOT_FOUND, EngineError, ignoring
from sextant._tools.compose.engine.project import Container, Project, list_containers, place_of
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.threads import in_parallel
from sextant._tools.project.errors import missing_network

if TYPE_CHECKING:
    from sextant._tools.compose.configs.plans import NetworkPlan


class Networks:
    """The planned networks. ``names`` has the engine's name for each key, also before the network exists."""

    def __init__(self, project: Project, plans: Mapping[str, NetworkPlan]) -> None:
        self._project = project
        self._plans = plans
        self._live = {network["Name"]: network for network in project.engine.get("/networks")}
        self.names = {key: self._name(key) for key in plans}

    def _name(self, key: str) -> str:
        plan = self._plans[key]
        namesake = self._live.get(plan.name, {})
        is_shared = plan.is_external or plan.name != f"{self._project.name}_{key}"
        is_implied = labels.IMPLIED_NETWORK in (namesake.get("Labels") or ())
        is_taken = bool(namesake) and not (is_shared or is_implied) and self._is_of_other_folder(namesake)
        other_name = with_suffix(self._project, plan.name)
        return other_name if not is_shared and (is_taken or other_name in self._live) else plan.name

    def _is_of_other_folder(self, network: JSONObject) -> bool:
        """Whether a namesake of the project has a network. One of Docker Compose's shows that by its containers."""
        if place := place_of(network):
            return place != self._project.place
        return _is_only_of_namesakes(self._project, network)

    def require_external(self) -> None:
        for plan in self._plans.values():
            if plan.is_external and plan.name not in self._live:
                raise missing_network(plan.name)

    def create_missing(self) -> None:
        for key, name in self.names.items():
            if name not in self._live:
                self._create(key)

    def require_replaceable(self) -> None:
        """Raise unless each network whose settings have changed can be replaced. Nothing is stopped for that."""
        freed: set[str] = set()
        for key in filter(self._has_changed, self._plans):
            members = _members(list_containers(self._project.engine), self.names[key])
            if not all(map(self._project.has, members)):
                raise RefusalError(
                    f"network {key} cannot get its new settings, as other projects' containers are on it"
                )
            freed |= _subnets(self._live[self.names[key]])
            try:
                self._try_subnets(key, freed)
            except EngineError as error:
                wanted = ", ".join(sorted(_subnets(self._plans[key].body)))
                raise RefusalError(
                    f"network {key} cannot get the subnet {wanted}, so no container is changed: {error.message}\n"
                    "Choose another subnet, or take ipam and the fixed addresses out with !reset in an override file"
                ) from error

    def _try_subnets(self, key: str, freed: Iterable[str]) -> None:
        """Have the engine create and remove a network for what a plan needs beyond the subnets that are ``freed``."""
        engine = self._project.engine
        body = self._plans[key].body
        for pool in (body.get("IPAM") or {}).get("Config") or ():
            for part in _parts_outside(pool["Subnet"], freed):
                name = f"{self.names[key]}-trial-{secrets.token_hex(4)}"
                trial = pool if part == pool["Subnet"] else {"Subnet": part}
                engine.post("/networks/create", body=body | {"Name": name, "IPAM": {"Config": [trial]}})
                engine.delete(f"/networks/{name}")

    def replace_changed(self, grace_seconds: int | None) -> bool:
        """Replace the networks whose settings have changed, which stops their containers. Return whether any were."""
        changed = list(filter(self._has_changed, self._plans))
        for key in changed:
            self._replace(key, _members(list_containers(self._project.engine), self.names[key]), grace_seconds)
        return bool(changed)

    def reconnect(self, container: Container) -> None:
        """Move a stopped container from networks that are gone to their successors."""
        engine = self._project.engine
        for name, endpoint in container.summary["NetworkSettings"]["Networks"].items():
            if name in self._live and endpoint["NetworkID"] not in ("", self._live[name]["Id"]):
                old = engine.get(f"{container.path}/json")["NetworkSettings"]["Networks"][name]
                settings = {key: old[key] for key in ("Aliases", "Links", "IPAMConfig", "DriverOpts", "MacAddress")}
                engine.post(f"/networks/{name}/connect", body={"Container": container.id, "EndpointConfig": settings})

    def remove_renamed(self) -> None:
        for name, network in self._live.items():
            is_planned = self._project.owns(network) and network["Labels"].get(labels.NETWORK) in self._plans
            if is_planned and name not in self.names.values() and not self._is_of_other_folder(network):
                _remove_if_unused(self._project, name)

    def _has_changed(self, key: str) -> bool:
        plan = self._plans[key]
        live = self._live[self.names[key]]
        is_own = self._project.owns(live) and not plan.is_external and live["Labels"].get(labels.NETWORK) == key
        lacks_subnet = bool(_subnets(plan.body) - _subnets(live))
        return is_own and (lacks_subnet or labels.have_other_settings(live, plan.body))

    def _replace(self, key: str, members: list[Container], grace_seconds: int | None) -> None:
        stop_containers(self._project, members, grace_seconds)
        self._project.output.event("Network", self._plans[key].name, "Removing")
        self._project.engine.delete(f"/networks/{self.names[key]}")
        self._project.output.event("Network", self._plans[key].name, "Removed")
        self._create(key)

    def _create(self, key: str) -> None:
        plan = self._plans[key]
        name = self.names[key]
        engine = self._project.engine
        output = self._project.output
        body = plan.body | {"Name": name}
        output.event("Network", plan.name, "Creating")
        with ignoring(CONFLICT):  # another command has just created it
            engine.post("/networks/create", body=body)
        self._live[name] = engine.get(f"/networks/{name}")
        output.event("Network", plan.name, "Created")


def remove_networks(project: Project) -> None:
    """Remove the unused networks that the project has made, or that releases up to 0.5.0 made for its external ones."""
    declared = project.definition.model.document.get("networks", {}).values() if project.definition else ()
    wanted = {entry["name"] for entry in declared}
    external = {entry["name"] for entry in declared if entry.get("external")}
    names = []
    for network in project.engine.get("/networks"):
        if labels.IMPLIED_NETWORK in (network["Labels"] or ()):
            is_removed = network["Name"] in wanted or project.owns(network)
        else:
            is_removed = project.owns(network) and network["Name"] not in external
            if is_removed and not place_of(network):  # Docker Compose may have made it in another folder
                is_removed = not _is_only_of_namesakes(project, network)
        if is_removed:
            names.append(network["Name"])
    in_parallel(lambda name: _remove_if_unused(project, name), names)


def _remove_if_unused(project: Project, name: str) -> None:
    """Remove a network. Unlike in Docker a stopped container keeps it, as that could not start without."""
    shown = name.removesuffix(with_suffix(project, ""))
    project.output.event("Network", shown, "Removing")
    if _members(list_containers(project.engine), name):
        project.output.event("Network", shown, "Resource is still in use")
        return
    with ignoring(NOT_FOUND):
        project.engine.delete(f"/networks/{name}")
    project.output.event("Network", shown, "Removed")


def _is_only_of_namesakes(project: Project, network: JSONObject) -> bool:
    """Whether a network has replicas of another folder's project with the same name, and none of this project."""
    members = _members(list_containers(project.engine), network["Name"])
    has_namesakes = any(one.number and one.labels[labels.PROJECT] == project.name for one in members)
    return has_namesakes and not any(map(project.has, members))


def _members(containers: list[Container], network: str) -> list[Container]:
    return [one for one in containers if network in one.summary["NetworkSettings"]["Networks"]]


def _subnets(network: JSONObject) -> set[str]:
    return {pool["Subnet"] for pool in (network.get("IPAM") or {}).get("Config") or ()}


def _parts_outside(subnet: str, others: Iterable[str]) -> list[str]:
    """Return the subnets that cover what ``others`` leave of ``subnet``. A malformed one is left to the engine."""
    try:
        parts = [IPv4Network(subnet)]
    except ValueError:
        return [subnet]
    for other in map(IPv4Network, others):
        apart = [part for part in parts if not part.overlaps(other)]
        parts = apart + [rest for part in parts if part.supernet_of(other) for rest in part.address_exclude(other)]
    return list(map(str, parts))
