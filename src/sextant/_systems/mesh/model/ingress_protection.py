"""Which paths and hosts of Ingresses are protected. Those are matched as a backend would read them."""

from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.ingress import rule_hosts, served_ingresses
from sextant._systems.mesh.model.ingress_access import closures
from sextant._systems.mesh.model.ingress_annotations import annotations_of
from sextant._systems.mesh.model.ingress_paths import IngressPath, default_path, pattern_problem
from sextant._systems.mesh.model.push_context import World


def protects(world: World, ingress: Config, host: str) -> bool:
    """Whether an Ingress's paths on ``host`` ask for a login, admit only some addresses, or are closed."""
    return annotations_of(world, ingress).is_restricted or bool(closures(world, ingress, host))


def has_protected_paths(world: World, host: str) -> bool:
    hosts, has_default = _protected(world)
    return has_default or host in hosts


def path_problem(world: World, path: IngressPath) -> str:
    """Return why Envoy would reject a path, or "" if it would not."""
    return pattern_problem(path.path, is_decoded=has_protected_paths(world, path.host)) if path.kind == "Regex" else ""


@derived
def _protected(world: World) -> tuple[frozenset[str], bool]:
    """Return the hosts with protected rules, and whether there is a protected default backend."""
    ingresses = served_ingresses(world, "")
    hosts = frozenset(host for ingress in ingresses for host in rule_hosts(ingress) if protects(world, ingress, host))
    return hosts, any(default_path(ingress) and protects(world, ingress, "*") for ingress in ingresses)
