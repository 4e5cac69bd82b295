"""The namespace whose Ingresses alone have rules for a host, over HTTP and over TLS."""

from collections.abc import Mapping

from sextant.mesh.model.graph import derived
from sextant.mesh.model.ingress import rule_hosts, served_ingresses
from sextant.mesh.model.ingress_tls import recorded_rule_owner, reserved_for, shared_hosts
from sextant.mesh.model.push_context import World


@derived
def rule_owners(world: World) -> Mapping[str, str]:
    """Map each rule's host to the namespace on record, else that of its certificate, else that of its oldest rule."""
    found: dict[str, str] = {}
    for ingress in served_ingresses(world, ""):
        for host in set(rule_hosts(ingress)) - {"*"} - found.keys():
            found[host] = recorded_rule_owner(world, host) or reserved_for(world, host) or ingress.namespace
    return found


def rule_owners_record(world: World) -> str:
    """Return the text that records the owners: a line ``HOST NAMESPACE`` for each."""
    return "".join(f"{host} {namespace}\n" for host, namespace in sorted(rule_owners(world).items()))


def host_owner(world: World, host: str) -> str:
    """Return the namespace that has a host to itself, or "" if the rules of all namespaces are merged."""
    owner = rule_owners(world).get(host) or reserved_for(world, host)
    return "" if not owner or host in shared_hosts(world, owner) else owner


def may_serve(world: World, namespace: str, host: str) -> bool:
    """Whether a namespace's rules for a host apply. The root namespace's always do."""
    return namespace == world.settings.root_namespace or host_owner(world, host) in ("", namespace)
