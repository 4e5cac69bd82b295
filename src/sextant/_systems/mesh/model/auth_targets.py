"""Finds the service behind an ``auth-url``.

nginx looks the host up in DNS, which for a host of an Ingress leads back to nginx. The gateway calls that Ingress's
backend directly, so it needs neither public DNS nor a route to its own outside address.
"""

import re
from typing import NamedTuple

from sextant._shared.foundation.formats.regex import Regex
from sextant._systems.mesh.model.auth_annotations import ExternalAuth
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.host_owners import may_serve
from sextant._systems.mesh.model.ingress_annotations import annotations_of
from sextant._systems.mesh.model.ingress_paths import IngressPath, path_pattern, rewrite_target
from sextant._systems.mesh.model.path_matching import rule_for
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.service_registry import canonical_host, services_named


class AuthTarget(NamedTuple):
    """A ``service``'s host or an Ingress's ``rule``, and the path to ask there; or else a ``problem``."""

    path: str = ""
    service: str = ""
    rule: tuple[Config, IngressPath] | None = None
    problem: str = ""


def auth_service(world: World, namespace: str, auth: ExternalAuth) -> str:
    """Return the host of the Service or ServiceEntry that a URL names, or "".

    Any tenant can write a ServiceEntry for any host, so only those of ``namespace`` and the root namespace count.
    """
    root = world.settings.root_namespace
    for name in (auth.host, f"{auth.host}.{world.domain}"):
        hostname = canonical_host(world, name, root)
        for service in services_named(world, hostname, root):
            is_trusted = service.source.kind == "Service" or service.namespace in (namespace, root)
            if is_trusted and service.port(auth.port):
                return hostname
    return ""


def auth_target(world: World, namespace: str, auth: ExternalAuth, own_host: str) -> AuthTarget:
    """Return whom the gateway asks about the requests for a namespace's rules on ``own_host``."""
    if service := auth_service(world, namespace, auth):
        return AuthTarget(auth.path, service)
    host = auth.host or own_host
    requested, mark, query = auth.path.partition("?")
    if (rule := rule_for(world, host, requested)) is None:
        return AuthTarget(problem=f"no Service, Ingress or ServiceEntry serves {host}:{auth.port}{requested}")
    ingress, path = rule
    annotations = annotations_of(world, ingress)
    # Without the service's own rule the application would be asked, which may answer 200 to any path.
    if annotations.external_auth or (host == own_host and rule == rule_for(world, host, "/")):
        return AuthTarget(problem=f"{host}{requested} needs a rule of its own, in an Ingress without auth-url")
    if reason := _distrust(world, namespace, ingress, host):
        return AuthTarget(problem=f"it leads to {ingress.origin}, {reason}")
    target = rewrite_target(world, ingress, path)
    if annotations.basic_auth or annotations.unenforced or annotations.redirect or "://" in target:
        return AuthTarget(problem=f"it leads to {ingress.origin}, which is closed, redirects or has a password")
    if target:
        pattern = Regex(path_pattern(path.path, merges_slashes=False))
        requested = pattern.expand(requested, re.sub(r"\$(\d)", r"${\1}", target)) or "/"
    return AuthTarget(requested + mark + query, rule=rule)


def _distrust(world: World, namespace: str, ingress: Config, host: str) -> str:
    """Return why an Ingress may not decide about a namespace's requests, or "".

    Since DNS is not asked, a tenant's rule for an outside host would get the clients' cookies and could admit anybody.
    """
    if not may_serve(world, ingress.namespace, host):
        return f"whose namespace does not own {host}"
    if ingress.namespace in (namespace, world.settings.root_namespace):
        return ""
    other = world.get("Namespace", "", ingress.namespace)
    if other and other.labels.get("pod-security.kubernetes.io/enforce") in ("baseline", "restricted"):
        return "which is another team's; if you trust it, name its Service in the URL"
    return ""
