"""Configuration objects, reduced to the fields that the mesh uses."""

import base64
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.kinds.bundled import DISABLED_KEY
from sextant._systems.mesh.model.kinds import KINDS
from sextant._systems.mesh.model.peers import workload_name

PROXY_CONTAINER: Final = "istio-proxy"
_METADATA_PREFIX: Final = "ISTIO_META_"
_LAST_APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"
_CREDENTIAL_KEYS: Final = frozenset({"tls.crt", "tls.key", "ca.crt", "ca.crl", "cert", "key", "cacert", "crl", "auth"})
_MAX_HASH_CHARACTERS: Final = 256
SETTINGS_NAME: Final = "istio"
"""The ConfigMap of the root namespace that holds the MeshConfig."""
TLS_HOSTS_KEY: Final = "tls-hosts.v1"
RULE_HOSTS_KEY: Final = "rule-hosts.v1"
GATEWAY_HOSTS_KEY: Final = "gateway-hosts.v1"
"""The keys of the ConfigMap that records which namespaces may serve the hosts of the Ingresses."""
_CONFIG_MAP_KEYS: Final = frozenset(
    {
        "ca.crt",
        "mesh",
        "root-cert.pem",
        "sds-roots.json",
        "sds-token.json",
        "rejections.v1",
        DISABLED_KEY,
        TLS_HOSTS_KEY,
        RULE_HOSTS_KEY,
        GATEWAY_HOSTS_KEY,
    }
)


@dataclass(frozen=True, slots=True)
class Config:
    """A Kubernetes or Istio object. In conflicts, the one with the older ``created`` wins."""

    kind: str
    namespace: str
    name: str
    spec: JSONMapping = field(hash=False, repr=False)
    labels: Mapping[str, str] = field(default_factory=dict, hash=False)
    annotations: Mapping[str, str] = field(default_factory=dict, hash=False)
    created: str = ""
    generation: int = 0
    uid: str = ""

    @property
    def key(self) -> tuple[str, str, str]:
        return self.kind, self.namespace, self.name

    @property
    def seniority(self) -> tuple[str, str, str]:
        return self.created, self.namespace, self.name

    @property
    def origin(self) -> str:
        """The object's kind and name as shown in messages, such as ``VirtualService default/reviews``."""
        return f"{self.kind} {self.namespace}/{self.name}" if self.namespace else f"{self.kind} {self.name}"

    @property
    def selector(self) -> Mapping[str, str]:
        """The workload selector labels of an Istio object; empty if it has no selector."""
        found: JSONMapping = self.spec.get("selector") or self.spec.get("workloadSelector") or {}
        return found if self.kind == "Gateway" else found.get("matchLabels") or found.get("labels") or {}

    @property
    def targets(self) -> list[JSONMapping]:
        return [*self.spec.get("targetRefs", ()), *filter(None, [self.spec.get("targetRef")])]

    @property
    def external_name(self) -> str:
        """The target host of an ExternalName Service, or "" for other objects."""
        is_alias = self.spec.get("type") == "ExternalName"
        return str(self.spec.get("externalName", "")).rstrip(".").lower() if is_alias else ""

    def selects(self, labels: Mapping[str, str]) -> bool:
        return self.selector.items() <= labels.items()


def is_exported(export_to: Collection[str], home: str, namespace: str) -> bool:
    return "*" in export_to or namespace in export_to or ("." in export_to and namespace == home)


def config_of(kind: str, document: JSONMapping) -> Config:
    """Convert a manifest, dropping irrelevant fields that change often, such as a pod's probes and restarts."""
    meta = document["metadata"]
    return Config(
        kind=kind,
        namespace=(meta.get("namespace") or "default") if KINDS[kind].namespaced else "",
        name=meta.get("name", ""),
        spec=_content(kind, document),
        labels=meta.get("labels") or {},
        annotations={key: value for key, value in (meta.get("annotations") or {}).items() if key != _LAST_APPLIED},
        created=meta.get("creationTimestamp") or "",
        generation=meta.get("generation", 0),
        uid=meta.get("uid", ""),
    )


def _content(kind: str, document: JSONMapping) -> JSONObject:
    spec, status, data = (document.get(key) or {} for key in ("spec", "status", "data"))
    match kind:
        case "Pod":
            containers = [*spec.get("containers", ()), *(spec.get("initContainers") or ())]
            ports = [port for container in containers for port in container.get("ports") or ()]
            return {
                "serviceAccountName": spec.get("serviceAccountName") or "default",
                "workloadName": workload_name(document["metadata"]),
                "nodeName": spec.get("nodeName", ""),
                "ports": {port["name"]: port["containerPort"] for port in ports if "name" in port},
                "hasProxy": any(container.get("name") == PROXY_CONTAINER for container in containers),
                "proxyMetadata": _proxy_metadata(containers),
                "hostNetwork": bool(spec.get("hostNetwork")),
                "awaitsInjection": any(container.get("image") == "auto" for container in containers),
                "users": _users(spec),
                "address": status.get("podIP", ""),
                "isReady": any(
                    (condition["type"], condition["status"]) == ("Ready", "True")
                    for condition in status.get("conditions") or ()
                ),
            }
        case "Service":
            return {**spec, "ingress": status.get("loadBalancer", {}).get("ingress") or []}
        case "EndpointSlice":
            is_ip = document.get("addressType") != "FQDN"
            return {key: (document.get(key) or []) if is_ip else [] for key in ("endpoints", "ports")}
        case "Secret":
            # any other value is left out, but not its key: that may be a user of an auth-map
            kept = {
                key: _text(value) if key in _CREDENTIAL_KEYS or _is_hash(value) else "" for key, value in data.items()
            }
            return kept | dict(document.get("stringData") or {})
        case "ConfigMap":
            return {key: data[key] for key in data.keys() & _CONFIG_MAP_KEYS}
        case "Namespace":
            return {"isTerminating": status.get("phase") == "Terminating"}
        case "Node":
            addresses = [entry.get("address", "") for entry in status.get("addresses") or ()]
            return {"networks": [*(spec.get("podCIDRs") or ()), *addresses]}
    return dict(spec)


def _users(pod: JSONMapping) -> list[int]:
    """Return the user IDs that a pod's spec gives to containers other than the proxy."""
    own = (container for container in pod.get("containers", ()) if container.get("name") != PROXY_CONTAINER)
    contexts = ((pod.get("securityContext") or {}) | (container.get("securityContext") or {}) for container in own)
    return [context["runAsUser"] for context in contexts if "runAsUser" in context]


def _proxy_metadata(containers: Sequence[JSONMapping]) -> dict[str, str]:
    """Return the node metadata that Istio derives from the proxy's ``ISTIO_META_`` variables."""
    return {
        variable["name"].removeprefix(_METADATA_PREFIX): variable["value"]
        for container in containers
        if container.get("name") == PROXY_CONTAINER
        for variable in container.get("env") or ()
        if variable["name"].startswith(_METADATA_PREFIX) and isinstance(variable.get("value"), str)
    }


def _text(encoded: str) -> str:
    """Decode base64 to text; "" if it is not valid base64, which is later rejected as invalid PEM."""
    try:
        return base64.b64decode(encoded).decode(errors="replace")
    except ValueError:
        return ""


def _is_hash(encoded: object) -> bool:
    """Whether a Secret's value may be a password hash, as in the ``auth-map`` of an Ingress."""
    is_short = isinstance(encoded, str) and len(encoded) <= _MAX_HASH_CHARACTERS
    return is_short and _text(str(encoded)).startswith(("$", "{S", "{P"))


def walk(value: Any, path: str = "spec") -> Iterator[tuple[str, str, Any]]:
    """Yield the path, name and value of every field at any depth."""
    if isinstance(value, Mapping):
        for key, inner in value.items():
            yield f"{path}.{key}", key, inner
            yield from walk(inner, f"{path}.{key}")
    elif isinstance(value, list):
        for index, inner in enumerate(value):
            yield from walk(inner, f"{path}[{index}]")
