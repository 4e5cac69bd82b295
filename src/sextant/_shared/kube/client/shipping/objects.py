"""The API objects that run a program. Its pods pass the Pod Security level ``restricted``."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.shipping.program import (
    CERTIFICATE_DIRECTORY,
    NAME_LABEL,
    Grant,
    Program,
    Settings,
    TLSService,
)
from sextant._shared.kube.kinds.project_names import WRITABLE_FOR_SYNC_ANNOTATION

USER = 65532
_RBAC = "rbac.authorization.k8s.io"
_TEN_YEARS = "87600h"


def objects_of(program: Program, settings: Settings) -> list[JSONObject]:
    """Return all objects but the CustomResourceDefinitions, in an order in which they can be applied."""
    objects = [_object("v1", "ServiceAccount", program.name, program, settings)]
    for grant in program.grants:
        objects += _role_and_binding(grant, program, settings)
    if program.service:
        objects.append(_service(program.service, program, settings))
    if service := _certified_service(program, settings):
        objects += _certificates(service, program, settings)
    return [*objects, *program.objects, _disruption_budget(program, settings), _deployment(program, settings)]


def variables_of(settings: Settings) -> list[JSONObject]:
    """Return the chosen environment as entries of a container's ``env``."""
    return [{"name": name, "value": value} for name, value in settings.environment.items()]


def resources_of(settings: Settings) -> JSONObject:
    amounts = {"requests": dict(settings.requests), "limits": dict(settings.limits)}
    return {key: value for key, value in amounts.items() if value}


def _object(version: str, kind: str, name: str, program: Program, settings: Settings) -> JSONObject:
    metadata = {"name": name, "namespace": settings.namespace, "labels": _labels(program)}
    return {"apiVersion": version, "kind": kind, "metadata": metadata}


def _labels(program: Program) -> JSONObject:
    return {NAME_LABEL: program.name}


def _role_and_binding(grant: Grant, program: Program, settings: Settings) -> list[JSONObject]:
    kind = "Role" if grant.namespace else "ClusterRole"
    metadata = {"name": grant.name, "namespace": grant.namespace} if grant.namespace else {"name": grant.name}
    head = {"apiVersion": f"{_RBAC}/v1", "metadata": metadata}
    role_kind, role_name = grant.existing_role or (kind, grant.name)
    binding = {
        **head,
        "kind": f"{kind}Binding",
        "roleRef": {"apiGroup": _RBAC, "kind": role_kind, "name": role_name},
        "subjects": [{"kind": "ServiceAccount", "name": program.name, "namespace": settings.namespace}],
    }
    return [binding] if grant.existing_role else [{**head, "kind": kind, "rules": list(grant.rules)}, binding]


def _service(service: TLSService, program: Program, settings: Settings) -> JSONObject:
    spec = {"selector": _labels(program), "ports": [{"name": "https", "port": 443, "targetPort": service.port}]}
    return _object("v1", "Service", service.name, program, settings) | {"spec": spec}


def _certified_service(program: Program, settings: Settings) -> TLSService | None:
    """Return the program's Service if cert-manager issues its certificate."""
    service = program.service
    return service if service and service.needs_certificate and settings.cert_manager else None


def _certificates(service: TLSService, program: Program, settings: Settings) -> list[JSONObject]:
    """Return cert-manager's objects for a Service.

    The certificate comes from an authority of its own. A self-signed one would not be trusted between its renewal and
    the moment at which the pods see the new files.
    """

    def cert_manager_object(kind: str, name: str, spec: JSONObject) -> JSONObject:
        return _object("cert-manager.io/v1", kind, name, program, settings) | {"spec": spec}

    root = f"{service.name}-root"
    authority = f"{service.name}-ca"
    authority_spec = {
        "isCA": True,
        "commonName": "serving authority",
        "duration": _TEN_YEARS,
        "privateKey": {"rotationPolicy": "Never"},
        "secretName": authority,
        "issuerRef": {"name": root},
    }
    serving_spec = {
        "dnsNames": [f"{service.name}.{settings.namespace}.svc"],
        "secretName": f"{service.name}-tls",
        "issuerRef": {"name": authority},
    }
    return [
        cert_manager_object("Issuer", root, {"selfSigned": {}}),
        cert_manager_object("Certificate", authority, authority_spec),
        cert_manager_object("Issuer", authority, {"ca": {"secretName": authority}}),
        cert_manager_object("Certificate", service.name, serving_spec),
    ]


def _disruption_budget(program: Program, settings: Settings) -> JSONObject:
    spec = {
        "maxUnavailable": 1,
        "unhealthyPodEvictionPolicy": "AlwaysAllow",
        "selector": {"matchLabels": _labels(program)},
    }
    return _object("policy/v1", "PodDisruptionBudget", program.name, program, settings) | {"spec": spec}


def _deployment(program: Program, settings: Settings) -> JSONObject:
    metadata: JSONObject = {"labels": _labels(program)}
    if program.pod_annotations:
        metadata["annotations"] = dict(program.pod_annotations)
    deployment = _object("apps/v1", "Deployment", program.name, program, settings)
    deployment["metadata"]["annotations"] = {WRITABLE_FOR_SYNC_ANNOTATION: "true"}
    deployment["spec"] = {
        "replicas": settings.replicas,
        "selector": {"matchLabels": _labels(program)},
        "strategy": {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}},
        "template": {"metadata": metadata, "spec": _pod(program, settings)},
    }
    return deployment


def _pod(program: Program, settings: Settings) -> JSONObject:
    container = _container(program, settings)
    volumes = [{"name": "tmp", "emptyDir": {}}, *program.volumes]
    if service := _certified_service(program, settings):
        volumes.append({"name": "certificate", "secret": {"secretName": f"{service.name}-tls"}})
        container["volumeMounts"].append({"name": "certificate", "mountPath": CERTIFICATE_DIRECTORY, "readOnly": True})
    spread = {
        "topologyKey": "kubernetes.io/hostname",
        "maxSkew": 1,
        "whenUnsatisfiable": "ScheduleAnyway",
        "labelSelector": {"matchLabels": _labels(program)},
    }
    return {
        "serviceAccountName": program.name,
        "securityContext": {"runAsNonRoot": True, "runAsUser": USER, "seccompProfile": {"type": "RuntimeDefault"}},
        "topologySpreadConstraints": [spread],
        "containers": [container],
        "volumes": volumes,
    }


def _container(program: Program, settings: Settings) -> JSONObject:
    fields = program.container_fields
    temporary = {"name": "tmp", "mountPath": "/tmp"}  # noqa: S108 - the pod's own
    container = {
        **fields,
        "name": program.container,
        "image": settings.image,
        "args": list(program.arguments),
        "resources": resources_of(settings),
        "volumeMounts": [temporary, *fields.get("volumeMounts", ())],
        "securityContext": {
            "allowPrivilegeEscalation": False,
            "capabilities": {"drop": ["ALL"]},
            "readOnlyRootFilesystem": True,
        },
    }
    if variables := [*fields.get("env", ()), *variables_of(settings)]:
        container["env"] = variables
    if program.service and program.service.stop_delay_seconds:
        container["lifecycle"] = {"preStop": {"sleep": {"seconds": program.service.stop_delay_seconds}}}
    return container
