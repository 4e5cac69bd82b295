"""The certificates of Ingresses, and the namespace that owns each TLS host.

A host belongs to the namespace that served it first, for as long as an Ingress there lists it. Age alone cannot decide
that, since an old Ingress can be edited, so the owners are recorded in a ConfigMap of the root namespace.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from sextant._shared.kube.kinds.ingress_annotations import (
    DEFAULT_CERTIFICATE,
    SHARED_HOSTS,
    SHARED_SECRET_FIRST,
    SHARED_WITH,
)
from sextant._systems.mesh.model.config import RULE_HOSTS_KEY, TLS_HOSTS_KEY, Config
from sextant._systems.mesh.model.credentials import key_pair
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.hosts import split_scoped
from sextant._systems.mesh.model.ingress import rule_hosts, served_ingresses
from sextant._systems.mesh.model.ingress_annotations import annotations_of
from sextant._systems.mesh.model.push_context import World

OWNERS_NAME: Final = "sextant-ingress-hosts"
_CURVES: Final = ("secp256r1", "secp384r1", "secp521r1")


class Claim(NamedTuple):
    """An Ingress's request to serve a host, or ``*`` for any host, with the certificate of a Secret."""

    host: str
    ingress: Config
    secret_name: str
    secret_namespace: str
    """The Ingress's own namespace, else the root namespace; "" if neither has a Secret of that name that it can use."""
    is_listed: bool
    """Whether the ``tls`` entry names the host itself, and does not only cover a rule's host."""


def wildcard_of(host: str) -> str:
    """Return the wildcard that covers a host. In an Ingress and in a certificate, it stands for one label."""
    return f"*.{host.partition('.')[2]}"


@derived
def secret_problem(world: World, namespace: str, name: str) -> str:
    """Return why Envoy cannot present a Secret's certificate, or "" if it can."""
    if world.get("Secret", namespace, name) is None:
        return "does not exist"
    if (pair := key_pair(world, namespace, name)) is None:
        return "does not hold a PEM certificate in tls.crt and its unencrypted key in tls.key"
    key = x509.load_pem_x509_certificate(pair[0].encode()).public_key()
    is_supported = (isinstance(key, rsa.RSAPublicKey) and key.key_size >= 2048) or (
        isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name in _CURVES
    )
    return "" if is_supported else "has a key other than RSA of at least 2048 bits, or ECDSA on P-256, P-384 or P-521"


def is_shared(world: World, name: str, ingress: Config) -> bool:
    """Whether the root namespace lets an Ingress of another namespace use its Secret ``name``."""
    secret = world.get("Secret", world.settings.root_namespace, name)
    listed = secret.annotations.get(SHARED_WITH, "").split(",") if secret else ()
    return any(namespace.strip() in ("*", ingress.namespace) for namespace in listed)


def claims_of(world: World, ingress: Config) -> Iterator[Claim]:
    namespaces = [ingress.namespace, world.settings.root_namespace]
    if ingress.annotations.get(SHARED_SECRET_FIRST) == "true":
        namespaces.reverse()
    for entry in ingress.spec.get("tls") or ():
        if name := entry.get("secretName"):
            allowed = (one for one in namespaces if one == ingress.namespace or is_shared(world, name, ingress))
            holder = next((namespace for namespace in allowed if not secret_problem(world, namespace, name)), "")
            listed = entry.get("hosts") or ["*"]
            yield from (Claim(host, ingress, name, holder, host in listed) for host in _entry_hosts(ingress, listed))


def _entry_hosts(ingress: Config, listed: Sequence[str]) -> list[str]:
    """Return the hosts that a ``tls`` entry lists, and those of its Ingress's rules that they cover."""
    covered = (host for host in rule_hosts(ingress) if "*" in listed or wildcard_of(host) in listed)
    return list(dict.fromkeys([*listed, *covered]))


@derived
def hosts_without_secret(world: World, namespace: str) -> frozenset[str]:
    """Return the hosts of a namespace's ``tls`` entries that name no Secret, and so rely on another's certificate."""
    return frozenset(
        host
        for ingress in served_ingresses(world, namespace)
        for entry in ingress.spec.get("tls") or ()
        if not entry.get("secretName")
        for host in _entry_hosts(ingress, entry.get("hosts") or ["*"])
    )


@derived
def claims_by_host(world: World) -> Mapping[str, Sequence[Claim]]:
    """Return the claims for each host: those that list it first, and then by age."""
    claims = (claim for ingress in served_ingresses(world, "") for claim in claims_of(world, ingress))
    by_host: dict[str, list[Claim]] = {}
    for claim in sorted(claims, key=lambda claim: not claim.is_listed):
        by_host.setdefault(claim.host, []).append(claim)
    return by_host


@derived
def _recorded(world: World, key: str) -> Mapping[str, str]:
    """Return the namespace that one of the record's keys has for each host."""
    return dict(recorded_lines(world, key))


def recorded_lines(world: World, key: str) -> list[tuple[str, str]]:
    """Return the host and the namespace of each line that one of the record's keys has."""
    record = world.get("ConfigMap", world.settings.root_namespace, OWNERS_NAME)
    lines = map(str.split, record.spec.get(key, "").splitlines() if record else ())
    return [(words[0], words[1]) for words in lines if len(words) == 2]


@derived
def _hosts_of(world: World, namespace: str) -> frozenset[str]:
    return frozenset(host for ingress in served_ingresses(world, namespace) for host in rule_hosts(ingress))


@derived
def shared_hosts(world: World, namespace: str) -> frozenset[str]:
    """Return the hosts that a namespace opens to the rules of others, provided that it owns them."""
    sharing = (one for one in served_ingresses(world, namespace) if one.annotations.get(SHARED_HOSTS) == "true")
    return frozenset(host for ingress in sharing for host in rule_hosts(ingress))


def recorded_rule_owner(world: World, host: str) -> str:
    """Return the namespace that first had a rule for a host, if it is on record and still has one; else ""."""
    namespace = _recorded(world, RULE_HOSTS_KEY).get(host, "")
    return namespace if namespace and host in _hosts_of(world, namespace) else ""


def _may_claim(world: World, claim: Claim) -> bool:
    """Whether a certificate is not for a host that another namespace has to itself, if only over plain HTTP."""
    owner = recorded_rule_owner(world, claim.host)
    is_allowed = not owner or claim.ingress.namespace in (owner, world.settings.root_namespace)
    return is_allowed or claim.host in shared_hosts(world, owner)


@derived
def owners(world: World) -> Mapping[str, Claim]:
    """Return the winning claim for each TLS host. An owner whose Secret is gone for a while keeps its host."""
    recorded = _recorded(world, TLS_HOSTS_KEY)
    winners: dict[str, Claim] = {}
    by_host = claims_by_host(world)
    for host in sorted(by_host, key=lambda host: not host.startswith("*")):
        claims = [claim for claim in by_host[host] if claim.ingress.namespace == recorded.get(host)]
        if not claims:
            wildcard = _reservation(world, winners.get(wildcard_of(host)))
            usable = (claim for claim in by_host[host] if claim.secret_namespace and _may_claim(world, claim))
            claims = [claim for claim in usable if wildcard in ("", claim.ingress.namespace)]
        if claims:
            winners[host] = min(claims, key=lambda claim: not claim.secret_namespace)
    return winners


def has_certificate(world: World, host: str) -> bool:
    """Whether a certificate is served for a host: its own, its wildcard's, or that for any host."""
    claims = map(owners(world).get, (host, wildcard_of(host), "*"))
    return any(claim and claim.secret_namespace for claim in claims)


def owners_record(world: World) -> str:
    """Return the text that records the current owners: a line ``HOST NAMESPACE`` for each.

    A host that an Istio Gateway had before an Ingress reserved it is recorded for that one's namespace, which keeps it.
    """
    by_host = {host: claim.ingress.namespace for host, claim in owners(world).items()}
    by_host |= {
        host: namespace
        for host, namespace in _gateway_names(world)
        if _is_foreign(world, namespace, host) and is_open_to_gateway(world, namespace, host)
    }
    return "".join(f"{host} {namespace}\n" for host, namespace in sorted(by_host.items()))


def _gateway_names(world: World) -> Iterator[tuple[str, str]]:
    """Yield each TLS name that Istio's kinds may ask of the ingress gateway, with the namespace that asks."""
    gateways: set[str] = set()
    for gateway in world.all("Gateway"):
        if gateway.selector.get("istio", "ingressgateway") != "ingressgateway":
            continue
        for server in gateway.spec["servers"]:
            if server["port"]["protocol"].upper() in ("HTTPS", "TLS"):
                gateways.add(gateway.name.partition(".")[0])
                yield from ((split_scoped(text, "")[1], gateway.namespace) for text in server["hosts"])
    for config in world.all("VirtualService") if gateways else ():
        if any(name.rpartition("/")[2].partition(".")[0] in gateways for name in config.spec.get("gateways", ())):
            matches = (match for rule in config.spec.get("tls", ()) for match in rule.get("match", ()))
            hosts = [host for match in matches for host in match.get("sniHosts", ())]
            hosts += config.spec.get("hosts", ()) if config.spec.keys() & {"tls", "tcp"} else ()
            yield from ((host.lower(), config.namespace) for host in hosts)


def _is_foreign(world: World, namespace: str, host: str) -> bool:
    """Whether a host is reserved for another namespace. None is foreign to the root namespace."""
    return namespace != world.settings.root_namespace and reserved_for(world, host) not in ("", namespace)


def is_open_to_gateway(world: World, namespace: str, host: str) -> bool:
    """Whether a namespace's Istio Gateways and VirtualServices may take a name on the TLS port of Ingresses.

    They may unless the record shows that another namespace's Ingress reserved it first.
    """
    if not _is_foreign(world, namespace, host):
        return True
    recorded = _recorded(world, TLS_HOSTS_KEY)
    return (recorded.get(host) or recorded.get(wildcard_of(host))) != reserved_for(world, host)


def reserved_for(world: World, host: str) -> str:
    """Return the namespace whose certificate reserves a host, or "" if none does."""
    winners = owners(world)
    return _reservation(world, winners.get(host) or winners.get(wildcard_of(host)))


def _reservation(world: World, owner: Claim | None) -> str:
    """Return the namespace for which a winning claim reserves its host.

    A certificate of the root namespace is shared and reserves nothing. Nor does a wildcard without a rule for it, as
    many namespaces may have a copy of one wildcard certificate.
    """
    if owner is None or owner.host == "*" or owner.secret_namespace == world.settings.root_namespace:
        return ""
    return "" if owner.host.startswith("*") and owner.host not in rule_hosts(owner.ingress) else owner.ingress.namespace


def certificates(world: World) -> dict[tuple[str, str], list[str]]:
    """Return the hosts to serve with each Secret, by its namespace and name."""
    by_secret: dict[tuple[str, str], list[str]] = {}
    for host, claim in sorted(owners(world).items()):
        if claim.secret_namespace:
            by_secret.setdefault((claim.secret_namespace, claim.secret_name), []).append(host)
    default = world.settings.root_namespace, DEFAULT_CERTIFICATE
    has_catch_all = any("*" in hosts for hosts in by_secret.values())
    if not has_catch_all and not secret_problem(world, *default) and _is_tls_wanted(world):
        by_secret.setdefault(default, []).append("*")
    return by_secret


def _is_tls_wanted(world: World) -> bool:
    """Whether an Ingress expects HTTPS. Until one does, the default certificate opens no port."""
    ingresses = served_ingresses(world, "")
    return any(ingress.spec.get("tls") or annotations_of(world, ingress).force_ssl_redirect for ingress in ingresses)
