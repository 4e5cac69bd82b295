"""Makes a Certificate for each TLS Secret of an Ingress or Gateway whose annotations name an issuer.

Upstream counterpart: cert-manager's ``pkg/controller/certificate-shim``.
"""

from collections.abc import Callable, Iterator
from ipaddress import ip_address
from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.controller.runner import Runner
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.resources import ResourceType
from sextant._tools.simulation.cert_manager import api

GATEWAYS = ResourceType("gateway.networking.k8s.io", "v1", "gateways", "Gateway")
_PREFIX = f"{api.GROUP}/"
_FIELD_MANAGER = "cert-manager-ingress-shim"
_APPLY_SET = "applyset.kubernetes.io/part-of"
_ISSUER_SETTINGS = ("issuer", "cluster-issuer", "issuer-kind", "issuer-group")
_FIELDS: dict[str, tuple[str, Callable[[str], object]]] = {
    "common-name": ("commonName", str),
    "duration": ("duration", str),
    "renew-before": ("renewBefore", str),
    "renew-before-percentage": ("renewBeforePercentage", int),
    "revision-history-limit": ("revisionHistoryLimit", int),
    "usages": ("usages", lambda text: [usage.strip() for usage in text.split(",")]),
    "private-key-algorithm": ("privateKey.algorithm", str),
    "private-key-encoding": ("privateKey.encoding", str),
    "private-key-rotation-policy": ("privateKey.rotationPolicy", str),
    "private-key-size": ("privateKey.size", int),
}
"""The field of the Certificate's spec that each further annotation sets, and how to read its value."""


class _Entry(NamedTuple):
    """A TLS block or a listener. One that is not usable gets no Certificate, but keeps those that it has."""

    place: str
    secrets: list[str]
    hosts: list[str]
    is_usable: bool


class Shim:
    """The controller of Ingresses or of Gateways. An event says why one gets no Certificate."""

    def __init__(self, informers: InformerFactory, resource: ResourceType, events: EventRecorder) -> None:
        self._client = informers.client
        self._events = events
        self._owners = informers.informer(resource)
        self._certificates = informers.informer(api.CERTIFICATES)
        self.runner = Runner(f"cert-manager-{resource.plural}", self._reconcile, self._client.clock)
        self.runner.watch(self._owners)
        self.runner.watch(self._certificates, self._owners_near)

    def _owners_near(self, certificate: JSONObject) -> list[str]:
        namespace = meta.namespace(certificate)
        return [meta.key_of(owner) for owner in self._owners.store.list() if meta.namespace(owner) == namespace]

    async def _reconcile(self, key: str) -> None:
        owner = self._owners.store.get(key)
        if owner is None or meta.deletion_timestamp(owner):
            return
        annotations = meta.annotations(owner).items()
        settings = {name.removeprefix(_PREFIX): text for name, text in annotations if name.startswith(_PREFIX)}
        if not settings.keys() & {"issuer", "cluster-issuer"}:
            return
        try:
            shared_spec = {"issuerRef": _issuer(settings), **_optional_fields(settings)}
            entries = list(_listeners(owner) if owner["kind"] == "Gateway" else _tls_blocks(owner))
        except ValueError as error:
            self._events.warning(owner, "BadConfig", f"No Certificate was made: {error}")
            return
        for name, hosts in self._hosts_by_secret(owner, entries).items():
            existing = self._certificates.store.get(f"{meta.namespace(owner)}/{name}")
            if existing is None or _is_controlled(existing, owner):
                await self._apply(owner, _certificate(owner, name, hosts, shared_spec))
        named = {secret for entry in entries for secret in entry.secrets}
        for certificate in self._certificates.store.list():
            if _is_controlled(certificate, owner) and meta.name(certificate) not in named:
                await self._client.delete(api.CERTIFICATES, meta.name(certificate), meta.namespace(certificate))

    async def _apply(self, owner: JSONObject, certificate: JSONObject) -> None:
        try:
            written = await self._client.apply(api.CERTIFICATES, certificate, field_manager=_FIELD_MANAGER, force=True)
        except StatusError as error:
            if error.code in {403, 422}:  # as for a quota, or the schema of the real CRD; a retry follows
                self._events.warning(owner, "BadConfig", f"No Certificate was made: {error}")
            raise
        await self._certificates.wait_for(meta.resource_version(written))

    def _hosts_by_secret(self, owner: JSONObject, entries: list[_Entry]) -> dict[str, list[str]]:
        found: dict[str, list[str]] = {}
        for entry in entries:
            if entry.is_usable:
                for secret in entry.secrets:
                    found.setdefault(secret, []).extend(entry.hosts)
            else:
                problem = f"Skipped {entry.place}: it needs a host name, and only Secrets of the same namespace"
                self._events.warning(owner, "BadConfig", problem)
        return found


def _tls_blocks(ingress: JSONObject) -> Iterator[_Entry]:
    """Raises ValueError if two have the same Secret, for which cert-manager passes over the whole Ingress."""
    seen = set()
    for number, block in enumerate(ingress["spec"].get("tls") or ()):
        secret, hosts = block.get("secretName", ""), block.get("hosts") or []
        if secret in seen:
            raise ValueError(f"the secretName {secret!r} must only appear in a single TLS entry")
        seen.add(secret)
        yield _Entry(f"spec.tls[{number}]", [secret], hosts, is_usable=bool(secret and hosts))


def _listeners(gateway: JSONObject) -> Iterator[_Entry]:
    """Yield the listeners that terminate TLS."""
    for number, listener in enumerate(gateway["spec"].get("listeners") or ()):
        tls = listener.get("tls") or {}
        if listener.get("protocol") not in ("HTTPS", "TLS") or tls.get("mode") == "Passthrough":
            continue
        references = tls.get("certificateRefs") or []
        secrets, host = [one.get("name", "") for one in references], listener.get("hostname", "")
        are_own = all(_is_secret_in(meta.namespace(gateway), one) for one in references)
        yield _Entry(f"spec.listeners[{number}]", secrets, [host], is_usable=bool(host and secrets and are_own))


def _is_secret_in(namespace: str, reference: JSONObject) -> bool:
    is_secret = reference.get("group", "") in ("", "core") and reference.get("kind", "") in ("", "Secret")
    return is_secret and bool(reference.get("name")) and reference.get("namespace", namespace) == namespace


def _issuer(settings: dict[str, str]) -> JSONObject:
    if not settings.get("cluster-issuer", settings.get("issuer")):
        raise ValueError("the issuer's name is empty")
    if "cluster-issuer" not in settings:
        kind, group = settings.get("issuer-kind", "Issuer"), settings.get("issuer-group", api.GROUP)
        return {"name": settings["issuer"], "kind": kind, "group": group}
    if others := settings.keys() & {"issuer", "issuer-kind", "issuer-group"}:
        raise ValueError(f"both {_PREFIX}cluster-issuer and {_PREFIX}{min(others)} may not be set")
    return {"name": settings["cluster-issuer"], "kind": "ClusterIssuer", "group": api.GROUP}


def _optional_fields(settings: dict[str, str]) -> JSONObject:
    spec: JSONObject = {}
    for name in sorted(settings.keys() - _ISSUER_SETTINGS):
        if name not in _FIELDS:
            raise ValueError(f"{api.STAND_IN} does not support the annotation {_PREFIX}{name}")
        path, read = _FIELDS[name]
        parent, _, field = path.rpartition(".")
        holder = spec.setdefault(parent, {}) if parent else spec
        try:
            holder[field] = read(settings[name])
        except ValueError as error:
            raise ValueError(f"{_PREFIX}{name}: {settings[name]!r} is not a number") from error
    return spec


def _certificate(owner: JSONObject, name: str, hosts: list[str], shared_spec: JSONObject) -> JSONObject:
    spec: JSONObject = {"secretName": name, "usages": ["digital signature", "key encipherment"], **shared_spec}
    for host in dict.fromkeys(hosts):
        spec.setdefault("ipAddresses" if _is_address(host) else "dnsNames", []).append(host)
    reference = {
        "apiVersion": owner["apiVersion"],
        "kind": owner["kind"],
        "name": meta.name(owner),
        "uid": meta.uid(owner),
        "controller": True,
        "blockOwnerDeletion": True,
    }
    labels = {key: value for key, value in meta.labels(owner).items() if key != _APPLY_SET}
    metadata = {"name": name, "namespace": meta.namespace(owner), "labels": labels, "ownerReferences": [reference]}
    return {"metadata": metadata, "spec": spec}


def _is_controlled(certificate: JSONObject, owner: JSONObject) -> bool:
    return (meta.controller_of(certificate) or {}).get("uid") == meta.uid(owner)


def _is_address(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True
