"""How the paths of Ingresses match, and which of them the gateway chooses for a request."""

from sextant._shared.foundation.formats.regex import Regex
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.ingress import is_nginx_class, served_ingresses
from sextant._systems.mesh.model.ingress_annotations import annotations_of
from sextant._systems.mesh.model.ingress_paths import IngressPath, path_pattern, paths_of, pattern_problem
from sextant._systems.mesh.model.push_context import World


def literal_match(world: World, ingress: Config, path: IngressPath) -> tuple[str, str]:
    """Return the text of a path that is no expression, and how it matches: ``Exact``, ``Prefix`` or ``Characters``.

    ``ImplementationSpecific`` is a prefix for the class ``nginx`` and with ``rewrite-target``. Otherwise, as in
    Istio, it is exact unless it ends in ``/*`` or ``.*``.
    """
    text = path.path
    if path.kind == "Prefix":
        return (text.rstrip("/"), "Prefix") if text.rstrip("/") else ("/", "Characters")
    if path.kind != "Exact" and (text in ("", "*") or text.endswith(("/*", ".*"))):
        return text[:-2] or "/", "Characters"
    is_for_nginx = is_nginx_class(ingress) or annotations_of(world, ingress).rewrite_target
    return text, "Characters" if path.kind != "Exact" and is_for_nginx else "Exact"


def rule_for(world: World, host: str, requested: str) -> tuple[Config, IngressPath] | None:
    """Return the Ingress and the path that serve a request, among the rules that name ``host``."""
    rules = [rule for rule in _rules_by_host(world).get(host, ()) if _matches(world, *rule, requested)]
    return max(rules, key=lambda rule: (len(rule[1].path.rstrip("/")), rule[1].kind == "Exact"), default=None)


@derived
def _rules_by_host(world: World) -> dict[str, list[tuple[Config, IngressPath]]]:
    rules: dict[str, list[tuple[Config, IngressPath]]] = {}
    for ingress in served_ingresses(world, ""):
        if not annotations_of(world, ingress).is_canary:
            for path in paths_of(world, ingress):
                rules.setdefault(path.host, []).append((ingress, path))
    return rules


def _matches(world: World, ingress: Config, path: IngressPath, requested: str) -> bool:
    if path.kind == "Regex":
        if pattern_problem(path.path, is_decoded=False):
            return False
        return Regex(path_pattern(path.path, merges_slashes=False)).fullmatch(requested)
    text, kind = literal_match(world, ingress, path)
    if kind == "Characters":
        return requested.startswith(text)
    return requested == text or (kind == "Prefix" and requested.startswith(f"{text}/"))
