"""An extension API server as a program to deploy, and the certificates with which it then serves."""

import base64
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.files.atomic import write_if_changed
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.controller.webhooks import certificates
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.client.retries import retrying
from sextant._shared.kube.client.shipping.program import (
    CERTIFICATE_DIRECTORY,
    NAME_LABEL,
    Grant,
    Program,
    Settings,
    TLSService,
)
from sextant._systems.kubernetes.extension.group import ApiGroup
from sextant._systems.kubernetes.extension.registration import APISERVICES, api_service, service_name

_PORT: Final = 8443
_SYNC_SECONDS: Final = 10.0
_START_SECONDS: Final = 50.0
_ADMISSION_RULES: Final[Sequence[JSONObject]] = (
    {"apiGroups": ["admissionregistration.k8s.io"], "resources": ["*"], "verbs": ["list"]},
    {"apiGroups": [""], "resources": ["endpoints", "namespaces", "services"], "verbs": ["get", "list"]},
    {"apiGroups": ["discovery.k8s.io"], "resources": ["endpointslices"], "verbs": ["get", "list"]},
)
"""What applying the cluster's webhooks and policies needs."""


def secure_port_fields(port: int) -> JSONObject:
    """Return the port and the probes of a container that runs a ``SecureServer``."""

    def probe(path: str) -> JSONObject:
        return {"httpGet": {"path": path, "port": "https", "scheme": "HTTPS"}, "timeoutSeconds": 5}

    return {
        "ports": [{"name": "https", "containerPort": port}],
        "readinessProbe": probe("/readyz") | {"periodSeconds": 2},
        "livenessProbe": probe("/livez") | {"failureThreshold": 6},
    }


def delegation_grants(name: str) -> list[Grant]:
    """Return the rights with which a ``SecureServer`` has the cluster authenticate and authorize its callers."""
    # A RoleBinding in kube-system would be narrower, but `kubectl apply -n` refuses an object of another namespace.
    reading = _named_rule("", "configmaps", "extension-apiserver-authentication", "get")
    return [
        Grant(f"{name}-auth-delegator", existing_role=("ClusterRole", "system:auth-delegator")),
        Grant(f"{name}-auth-reader", [reading]),
    ]


def describe(group: ApiGroup, rules: Sequence[JSONObject], settings: Settings) -> Program:
    """Describe the server of ``group``, whose own functions need the RBAC ``rules``."""
    name = service_name(group)
    service = TLSService(name, _PORT)
    registration = api_service(group, {"namespace": settings.namespace, "name": name, "port": 443})
    objects = [registration]
    arguments = ["--bind-address=0.0.0.0", f"--secure-port={_PORT}"]
    cluster_rules = [*_ADMISSION_RULES, *rules]
    grants = delegation_grants(name)
    if settings.cert_manager:
        registration["metadata"]["annotations"] = service.ca_injection(settings)
        arguments.append("--no-register")
        arguments.append(f"--tls-cert-file={CERTIFICATE_DIRECTORY}/tls.crt")
        arguments.append(f"--tls-private-key-file={CERTIFICATE_DIRECTORY}/tls.key")
    else:
        metadata = {"name": name, "namespace": settings.namespace, "labels": {NAME_LABEL: name}}
        objects.append({"apiVersion": "v1", "kind": "Secret", "metadata": metadata})
        arguments.append(f"--service-namespace={settings.namespace}")
        cluster_rules.append(
            _named_rule(APISERVICES.group, APISERVICES.plural, meta.name(registration), "get", "update")
        )
        grants.append(Grant(name, [_named_rule("", "secrets", name, "get", "update")], settings.namespace))
    return Program(
        name,
        arguments,
        container="apiserver",
        container_fields=secure_port_fields(_PORT),
        grants=[Grant(name, cluster_rules), *grants],
        service=service,
        objects=objects,
    )


def _named_rule(group: str, plural: str, name: str, *verbs: str) -> JSONObject:
    return {"apiGroups": [group], "resources": [plural], "resourceNames": [name], "verbs": list(verbs)}


class ServingCertificate:
    """A component that keeps a deployed server's certificate and key in ``file``, and the APIService's ``caBundle``.

    The pods share the certificates through a Secret, so that the old and the new pod of a rollout are both trusted.
    """

    def __init__(self, group: ApiGroup, client: RestClient, namespace: str, file: Path) -> None:
        self._group = group
        self._client = client
        self._namespace = namespace
        self._file = file

    async def start(self, host: Host) -> None:
        await retrying("preparing the serving certificate", self._sync, host.clock, _START_SECONDS)
        host.spawn(self._follow(host), name="serving certificate")

    async def stop(self) -> None:
        """Leave the certificates to the next pod."""

    async def _follow(self, host: Host) -> None:
        async for attempt in every(_SYNC_SECONDS, "serving certificate", host.clock, host.logger):
            with attempt:
                await self._sync()

    async def _sync(self) -> None:
        data = await certificates.shared(self._client, service_name(self._group), self._namespace)
        bundle = base64.b64encode(certificates.bundle(data)).decode()
        registration = await self._client.get(APISERVICES, f"{self._group.version}.{self._group.name}")
        if registration["spec"].get("caBundle") != bundle:
            registration["spec"]["caBundle"] = bundle
            await self._client.update(APISERVICES, registration)
        write_if_changed(self._file, data["tls.crt"] + data["tls.key"])
