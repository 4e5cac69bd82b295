"""What a program says about itself, and what the person who deploys it chooses."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from sextant._shared.foundation.formats.jsonio import JSONObject

NAME_LABEL = "app.kubernetes.io/name"
"""The only label that selects a program's pods. A Deployment's selector cannot change, so none may be added."""
CERTIFICATE_DIRECTORY = "/var/run/serving-certificate"
"""Where a pod finds cert-manager's ``tls.crt``, ``tls.key`` and ``ca.crt``. They are replaced while it runs."""
DEFAULT_REPLICAS = 2
DEFAULT_REQUESTS = {"cpu": "50m", "memory": "128Mi"}
DEFAULT_LIMITS = {"memory": "1Gi"}


@dataclass(frozen=True, slots=True)
class Settings:
    """The choices of one deployment."""

    image: str
    namespace: str = "default"
    replicas: int = DEFAULT_REPLICAS
    environment: Mapping[str, str] = field(default_factory=dict)
    requests: Mapping[str, str] = field(default_factory=DEFAULT_REQUESTS.copy)
    limits: Mapping[str, str] = field(default_factory=DEFAULT_LIMITS.copy)
    cert_manager: bool = False
    """Whether cert-manager issues the certificate of the program's ``TLSService``."""
    is_packaged: bool = False
    """Whether the objects go into a chart or a folder, and not into one stream."""


@dataclass(frozen=True, slots=True)
class Grant:
    """Rights of the program's service account, in ``namespace`` or else in the whole cluster.

    They are those of a new role with ``rules``, or those of the ``existing_role``, as in
    ``("ClusterRole", "system:auth-delegator")``. ``name`` is that of the binding, and of a new role.
    """

    name: str
    rules: Sequence[JSONObject] = ()
    namespace: str = ""
    existing_role: tuple[str, str] | None = None


@dataclass(frozen=True, slots=True)
class TLSService:
    """A Service whose port 443 leads to the container's ``port``."""

    name: str
    port: int
    stop_delay_seconds: int = 5
    """How long a deleted pod goes on before SIGTERM, until no proxy sends it requests. 0 if it waits by itself."""
    needs_certificate: bool = True

    def ca_injection(self, settings: Settings) -> JSONObject:
        """Return the annotations that make cert-manager fill in the ``caBundle`` of an object that calls it."""
        return {"cert-manager.io/inject-ca-from": f"{settings.namespace}/{self.name}"} if settings.cert_manager else {}


@dataclass(frozen=True, slots=True)
class Program:
    """A program that is the entry point of its image, and of which several replicas can run."""

    name: str
    arguments: Sequence[str]
    container: str = "main"
    """The container's name."""
    container_fields: JSONObject = field(default_factory=dict)
    """Further fields of the container, such as ``ports``, probes, ``command``, ``env`` and ``volumeMounts``."""
    volumes: Sequence[JSONObject] = ()
    pod_annotations: Mapping[str, str] = field(default_factory=dict)
    grants: Sequence[Grant] = ()
    service: TLSService | None = None
    objects: Sequence[JSONObject] = ()
    """Further objects, which come and go with the Deployment."""
    definitions: Sequence[JSONObject] = ()
    """CustomResourceDefinitions. A chart has them in ``crds``, which Helm installs once and never deletes."""


type Describe = Callable[[Settings], Program]
