"""Injects the sidecar into a pod, following Istio's labels and annotations."""

import copy
import re
import secrets
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

import msgspec
import orjson

from sextant import __version__
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.kinds.workloads.templates import template_of
from sextant._systems.mesh.generate.envoy import seconds
from sextant._systems.mesh.inject.agent import METRICS_PORT, PROBE_PORT, READY_PATH, STATUS_PORT, Agent
from sextant._systems.mesh.inject.bootstrap import TOKEN_DIRECTORY, TRUST_BUNDLE, TRUST_DIRECTORY, pod_bootstrap
from sextant._systems.mesh.inject.capture import PROXY_USER, InjectionError, flag, ruleset
from sextant._systems.mesh.inject.dns import DNS_CAPTURE, dns_ruleset
from sextant._systems.mesh.inject.opt_in import NAMESPACE_LABEL, REVISION, is_wanted
from sextant._systems.mesh.inject.prometheus import merge_metrics
from sextant._systems.mesh.model.config import PROXY_CONTAINER
from sextant._systems.mesh.model.endpoints import TLS_MODE
from sextant._systems.mesh.model.ingress import Topology
from sextant._systems.mesh.model.kinds import KUBERNETES_GATEWAY
from sextant._systems.mesh.model.peers import CANONICAL_NAME, CANONICAL_REVISION, Peer, workload_name
from sextant._systems.mesh.model.policies import hierarchy
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.refused_settings import proxy_refusals
from sextant._systems.mesh.model.settings import SettingsError
from sextant._systems.mesh.model.workloads import PROXY_CONFIG, ROUTER, SIDECAR, TEMPLATES, Workload

DEFAULT_IMAGE: Final = f"sextant.local/proxy:{__version__}"
HTTP_PROXY_PORT: Final = 15002
_STATUS: Final = "sidecar.istio.io/status"
_IDLE_ANNOTATIONS: Final = re.compile(
    r"status\.sidecar\.istio\.io/.*|traffic\.sidecar\.istio\.io/kubevirtInterfaces|istio\.io/reroute-virtual-interfaces"
    r"|readiness\.status\.sidecar\.istio\.io/applicationPorts"
    r"|sidecar\.istio\.io/(agentLogLevel|bootstrapOverride|capNetBindService|discoveryAddress|extraStatTags"
    r"|nativeSidecar|proxyImageType|stats.*)"
)
_SPAN_ATTRIBUTES: Final = "OTEL_RESOURCE_ATTRIBUTES"
_INIT_CONTAINER: Final = "istio-init"
_READINESS: Final = {"initialDelaySeconds": 0, "periodSeconds": 5, "failureThreshold": 4}
_RESOURCES: Final = {
    "proxyCPU": ("requests", "cpu", "10m"),
    "proxyMemory": ("requests", "memory", "40Mi"),
    "proxyCPULimit": ("limits", "cpu", "2"),
    "proxyMemoryLimit": ("limits", "memory", "1Gi"),
}
_PROBES: Final = {"readinessProbe": "readyz", "livenessProbe": "livez", "startupProbe": "startupz"}
_HOOKS: Final = {"preStop": "prestopz", "postStart": "poststartz"}
_DOWNWARD: Final = {"POD_NAME": "metadata.name", "POD_NAMESPACE": "metadata.namespace", "INSTANCE_IP": "status.podIP"}
_VOLUMES: Final[dict[str, JSONObject]] = {
    TOKEN_DIRECTORY: {
        "name": "istio-token",
        "projected": {
            "sources": [
                {"serviceAccountToken": {"audience": "istio-ca", "expirationSeconds": 43200, "path": "istio-token"}}
            ]
        },
    },
    TRUST_DIRECTORY: {"name": "istiod-ca-cert", "configMap": {"name": TRUST_BUNDLE}},
}
_CONFINED: Final = {
    "allowPrivilegeEscalation": False,
    "readOnlyRootFilesystem": True,
    "seccompProfile": {"type": "RuntimeDefault"},
}


@dataclass(frozen=True, slots=True)
class InjectionConfig:
    """The proxy image, and the control plane's TLS address."""

    image: str = DEFAULT_IMAGE
    discovery_address: str = "istiod.istio-system.svc:15012"


class _ProxyConfig(msgspec.Struct, rename="camel"):
    concurrency: int = 2
    discovery_address: str = ""
    interception_mode: str = "REDIRECT"
    termination_drain_duration: str = "5s"
    proxy_metadata: dict[str, str] = {}
    gateway_topology: Topology | None = None

    @property
    def captures_dns(self) -> bool:
        return self.interception_mode != "NONE" and flag(self.proxy_metadata.get(DNS_CAPTURE), default=False)


def idle_annotations(pod: JSONMapping) -> list[str]:
    """Return a warning for each of the pod's Istio injection annotations that is not supported here.

    The pod is an injected one, so its proxy configuration is valid. Each unsupported key of that gets a warning too.
    """
    annotations = pod["metadata"]["annotations"]
    idle = [f"annotation {key}" for key in filter(_IDLE_ANNOTATIONS.fullmatch, annotations)]
    known = (*_ProxyConfig.__struct_encode_fields__, "environmentVariables", "holdApplicationUntilProxyStarts")
    given = yamlio.load(annotations.get(PROXY_CONFIG, "")) or {}
    idle += [f"{key} in annotation {PROXY_CONFIG}" for key in given if key not in known]
    return [f"{what} is not supported and has no effect" for what in idle]


def injection_inputs(world: World) -> World:
    """Return a copy of the configuration that sidecar injection reads, for use in another thread."""
    return world.copy("ProxyConfig", KUBERNETES_GATEWAY)


def inject_manifest(world: World, installation: InjectionConfig, manifest: JSONObject, namespace: str) -> JSONObject:
    """Inject the sidecar into a Pod or a workload's pod template. Other manifests are returned unchanged."""
    result = copy.deepcopy(manifest)
    if result.get("kind") == "List":
        return result | {
            "items": [inject_manifest(world, installation, item, namespace) for item in result.get("items") or ()]
        }
    holder = template_of(result)
    if "containers" in (holder.get("spec") or ()):
        meta = manifest.get("metadata") or {}
        owner = "" if holder is result else meta.get("name", "")
        holder |= inject(world, installation, holder, meta.get("namespace") or namespace, owner=owner)
    return result


def inject(
    world: World,
    installation: InjectionConfig,
    original: JSONObject,
    namespace: str,
    *,
    owner: str = "",
    drain_token: str = "",
) -> JSONObject:
    """Inject the sidecar into a pod or pod template, unless it has one, opts out or uses the host network.

    ``owner`` is the name of the object that holds a template. ``drain_token`` is random by default.

    Raises:
        InjectionError: an annotation cannot be used.

    """
    pod = copy.deepcopy(original)
    meta, spec = pod.get("metadata") or {}, pod["spec"]
    labels, annotations = meta.get("labels") or {}, meta.get("annotations") or {}
    own, own_init = _take_container(spec, PROXY_CONTAINER), _take_container(spec, _INIT_CONTAINER)
    is_injected = own and _STATUS in annotations
    if is_injected or spec.get("hostNetwork") or not is_wanted(labels, annotations, {NAMESPACE_LABEL: "enabled"}):
        return original
    workload = _workload(pod, namespace, owner)
    config = _proxy_config(world, workload, annotations)
    config.proxy_metadata |= {entry["name"]: entry["value"] for entry in own.get("env") or () if "value" in entry}
    captures = workload.type == SIDECAR and config.interception_mode != "NONE"
    rewrites = captures and flag(annotations.get("sidecar.istio.io/rewriteAppHTTPProbers"), default=True)
    annotations, targets = merge_metrics(annotations, by_default=world.settings.enable_prometheus_merge)
    linger = min(seconds(config.termination_drain_duration), spec.get("terminationGracePeriodSeconds", 30))
    agent = Agent(
        peer=workload.peer._replace(namespace="").text.replace(";", ";$(POD_NAMESPACE)", 1),
        targets=targets,
        drain_token=drain_token or secrets.token_hex(16),
        linger_seconds=max(linger, 0) if workload.type == ROUTER else None,
    )
    server = config.discovery_address or installation.discovery_address
    document = pod_bootstrap(_node(world, workload, config), server, _take_probes(spec) if rewrites else {}, agent)
    config.proxy_metadata[_SPAN_ATTRIBUTES] = _span_attributes(workload, config)
    proxy = _proxy(installation, config, annotations, document) | {"lifecycle": {"preStop": agent.drain_hook}}
    proxy = _customized(proxy, own)
    if workload.type == ROUTER:
        _add_gateway(spec, proxy)
    else:
        _add_sidecar(spec, proxy, _init_container(proxy, annotations, config, own_init) if captures else None)
    volumes = [*(spec.get("volumes") or ()), *_VOLUMES.values(), *_named_items(annotations, "userVolume")]
    spec["volumes"] = list({volume.get("name"): volume for volume in volumes}.values())
    labels = {**({TLS_MODE: "istio"} if captures else {}), **workload.labels}
    pod["metadata"] = meta | {"labels": labels, "annotations": _annotated(annotations, spec)}
    return pod


def _take_container(spec: JSONObject, name: str) -> JSONObject:
    """Remove the pod's own container of this name, which customizes the injected one, and return it, if any."""
    found: JSONObject = {}
    for key in ("containers", "initContainers"):
        containers = spec.get(key) or ()
        found = next((container for container in containers if container["name"] == name), found)
        spec[key] = [container for container in containers if container["name"] != name]
    return found


def _workload(pod: JSONMapping, namespace: str, owner: str) -> Workload:
    """Return the workload of a pod or template, with the canonical labels that injection adds."""
    meta = pod.get("metadata") or {}
    labels, template = meta.get("labels") or {}, (meta.get("annotations") or {}).get(TEMPLATES, "sidecar")
    names = {name.strip() for name in template.split(",")}
    if names not in ({"sidecar"}, {"gateway"}):
        raise InjectionError(
            f"invalid value {template!r} for annotation {TEMPLATES}: the templates are sidecar and gateway"
        )
    account = pod["spec"].get("serviceAccountName") or "default"
    peer = Peer.of(workload_name(meta, owner) or account, namespace, labels)
    labels = {CANONICAL_NAME: peer.service, CANONICAL_REVISION: peer.revision} | labels
    kind = ROUTER if "gateway" in names else SIDECAR
    return Workload(
        kind, namespace, frozenset(labels.items()), account, owner=workload_name({**meta, "labels": labels}, owner)
    )


def _span_attributes(workload: Workload, config: _ProxyConfig) -> str:
    """Return the resource attributes of the proxy's spans. The user's own come last, and so take precedence."""
    ours = f"service.name={workload.name}.$(POD_NAMESPACE),k8s.namespace.name=$(POD_NAMESPACE),k8s.pod.name=$(POD_NAME)"
    return ",".join(filter(None, (ours, config.proxy_metadata.get(_SPAN_ATTRIBUTES))))


def _annotated(annotations: Mapping[str, str], spec: JSONMapping) -> dict[str, str]:
    added = {
        key: [container["name"] for container in spec[key] if container["name"].startswith("istio")]
        for key in ("initContainers", "containers", "volumes")
    }
    found = {REVISION: "default", **annotations}
    if names := [container["name"] for container in spec["containers"] if container["name"] != PROXY_CONTAINER]:
        found.setdefault("kubectl.kubernetes.io/default-container", names[0])
        found.setdefault("kubectl.kubernetes.io/default-logs-container", names[0])
    return found | {_STATUS: orjson.dumps({**added, "revision": "default"}).decode()}


def _named_items(annotations: Mapping[str, str], option: str) -> list[JSONObject]:
    """Read an annotation with volumes or mounts in JSON: a list, or an object by name."""
    key = f"sidecar.istio.io/{option}"
    try:
        found = msgspec.json.decode(annotations.get(key) or "[]", type=list[JSONObject] | dict[str, JSONObject])
    except msgspec.DecodeError as error:
        raise InjectionError(f"invalid annotation {key}: {error}") from error
    return found if isinstance(found, list) else [{"name": name, **one} for name, one in found.items()]


def _proxy_config(world: World, workload: Workload, annotations: Mapping[str, str]) -> _ProxyConfig:
    """Merge a workload's proxy settings: mesh, namespace, annotation, then workload.

    Environment variables accumulate.
    """
    found, fields, variables = hierarchy(world, "ProxyConfig", workload), dict[str, Any](), dict[str, str]()
    general, specific = (
        [policy.spec for policy in found if bool(policy.selector) == wanted] for wanted in (False, True)
    )
    try:
        own = msgspec.convert(yamlio.load(annotations.get(PROXY_CONFIG, "")) or {}, dict[str, Any])
        if refused := proxy_refusals(own):
            raise SettingsError("; ".join(refused))
        for layer in (world.settings.default_config, *general, own, *specific):
            fields |= layer
            variables |= msgspec.convert(
                layer.get("proxyMetadata") or layer.get("environmentVariables") or {}, dict[str, str]
            )
        config = msgspec.convert(fields | {"proxyMetadata": variables}, _ProxyConfig)
        seconds(config.termination_drain_duration)
    except (SextantError, msgspec.ValidationError) as error:
        raise InjectionError(f"invalid annotation {PROXY_CONFIG}: {error}") from error
    config.interception_mode = annotations.get("sidecar.istio.io/interceptionMode", config.interception_mode)
    if config.interception_mode not in ("REDIRECT", "NONE"):
        raise InjectionError(f"invalid interception mode {config.interception_mode!r}: the modes are REDIRECT and NONE")
    return config


def with_capture(world: World, workload: Workload, annotations: Mapping[str, str]) -> Workload:
    """Return a workload with the traffic and DNS capture that injection gives a pod with these annotations.

    Raises:
        InjectionError: an annotation cannot be used.

    """
    if workload.type != SIDECAR:
        return workload
    config = _proxy_config(world, workload, annotations)
    config.proxy_metadata |= {f"ISTIO_META_{name}": value for name, value in workload.metadata_items}
    if config.interception_mode == "NONE":
        return replace(workload, captures=False, http_proxy_port=HTTP_PROXY_PORT)
    return replace(workload, captures_dns=config.captures_dns)


def _node(world: World, workload: Workload, config: _ProxyConfig) -> JSONObject:
    variables = config.proxy_metadata.items()
    metadata = {name.removeprefix("ISTIO_META_"): value for name, value in variables if name.startswith("ISTIO_META_")}
    metadata |= {"INTERCEPTION_MODE": config.interception_mode, "STANDARD_METRICS": "true", "INJECTED": "true"}
    metadata["STATS_EVICTION"] = "true"
    if config.captures_dns and workload.type == SIDECAR:
        metadata["DNS_PROXY"] = "true"
    if config.interception_mode == "NONE":
        metadata["HTTP_PROXY_PORT"] = str(HTTP_PROXY_PORT)
    return {
        "id": f"{workload.type}~$(INSTANCE_IP)~$(POD_NAME).$(POD_NAMESPACE)~$(POD_NAMESPACE).svc.{world.domain}",
        "cluster": f"{workload.name}.$(POD_NAMESPACE)",
        "metadata": metadata,
    }


def _take_probes(spec: JSONObject) -> dict[str, JSONObject]:
    """Send probes and hooks through the proxy, as the kubelet has no mesh certificate. Return the originals."""
    found = {}
    for container in (*spec["initContainers"], *spec["containers"]):
        ports = {port.get("name"): port["containerPort"] for port in container.get("ports") or ()}
        name, hooks = container["name"], container.get("lifecycle") or {}
        handlers = {f"/app-health/{name}/{word}": container.get(field) or {} for field, word in _PROBES.items()}
        for field, word in _HOOKS.items():
            if (hooks.get(field) or {}).keys() & {"httpGet", "tcpSocket"}:
                handlers[f"/app-lifecycle/{name}/{word}"] = hooks[field]
        for path, probe in handlers.items():
            for kind in probe.keys() & {"httpGet", "tcpSocket", "grpc"}:
                port = ports.get(probe[kind].get("port"), probe[kind].get("port"))
                if isinstance(port, int) and not probe[kind].get("host"):
                    found[path] = probe.pop(kind) | {"kind": kind, "port": port}
                    probe["httpGet"] = {
                        "path": path,
                        "port": PROBE_PORT,
                        "httpHeaders": found[path].get("httpHeaders", []),
                    }
    return found


def _proxy(
    installation: InjectionConfig, config: _ProxyConfig, annotations: Mapping[str, str], document: JSONMapping
) -> JSONObject:
    def option(name: str, default: str) -> str:
        return annotations.get(f"sidecar.istio.io/{name}", default)

    ready = {"httpGet": {"path": READY_PATH, "port": STATUS_PORT}, "timeoutSeconds": 3}
    return {
        "name": PROXY_CONTAINER,
        "image": option("proxyImage", installation.image),
        "command": ["envoy"],
        "args": [
            *(
                "--log-level",
                option("logLevel", "warning"),
                "--component-log-level",
                option("componentLogLevel", "misc:error"),
            ),
            *(("--concurrency", str(config.concurrency)) if config.concurrency else ()),
            *(
                "--disable-hot-restart",
                "--drain-strategy",
                "immediate",
                "--drain-time-s",
                "45",
                "--file-flush-interval-msec",
                "1000",
            ),
            *("--config-yaml", orjson.dumps(document).decode()),
        ],
        "env": [
            *({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}} for name, path in _DOWNWARD.items()),
            *({"name": name, "value": value} for name, value in config.proxy_metadata.items()),
        ],
        "ports": [{"name": "http-envoy-prom", "containerPort": METRICS_PORT, "protocol": "TCP"}],
        "startupProbe": ready | {"periodSeconds": 1, "failureThreshold": 600},
        "readinessProbe": ready | _readiness(annotations),
        "resources": _resources(annotations),
        "securityContext": _CONFINED
        | {"runAsUser": PROXY_USER, "runAsGroup": PROXY_USER, "runAsNonRoot": True, "capabilities": {"drop": ["ALL"]}},
        "volumeMounts": [
            *({"name": volume["name"], "mountPath": path, "readOnly": True} for path, volume in _VOLUMES.items()),
            *_named_items(annotations, "userVolumeMount"),
        ],
    }


def _readiness(annotations: Mapping[str, str]) -> dict[str, int]:
    found = {}
    for field, default in _READINESS.items():
        key = f"readiness.status.sidecar.istio.io/{field}"
        if not re.fullmatch(r"[0-9]{1,9}", text := annotations.get(key, str(default))):
            raise InjectionError(f"invalid value {text!r} for annotation {key}: it is not a whole number")
        found[field] = int(text)
    return found


def _resources(annotations: Mapping[str, str]) -> JSONObject:
    """Return the proxy's resources. As in Istio, one annotation drops all defaults, so no request exceeds a limit."""
    given = {name: annotations.get(f"sidecar.istio.io/{name}") for name in _RESOURCES}
    found: JSONObject = {}
    for name, (section, resource, default) in _RESOURCES.items():
        if amount := given[name] if any(given.values()) else default:
            found.setdefault(section, {})[resource] = amount
    return found


def _customized(proxy: JSONObject, own: JSONMapping) -> JSONObject:
    """Return the generated container ``proxy`` with the overrides from ``own`` applied.

    ``own`` is the container of that name that the pod itself declares. Its image may be the placeholder ``auto``.
    """
    for key, value in own.items():
        if key in ("env", "ports", "volumeMounts") and value:
            proxy[key] = list(
                {
                    str(entry.get("mountPath") or entry.get("name") or entry): entry
                    for entry in (*proxy.get(key, ()), *value)
                }.values()
            )
        elif key in ("securityContext", "lifecycle") and value:
            proxy[key] = proxy.get(key, {}) | value
        elif key == "resources" and value:
            sections = {
                name: proxy[key].get(name, {}) | value[name] for name in ("requests", "limits") if value.get(name)
            }
            proxy[key] = proxy[key] | value | sections
        elif value and not (key.startswith("image") and own.get("image") == "auto"):
            proxy[key] = value
    return proxy


def _add_gateway(spec: JSONObject, proxy: JSONObject) -> None:
    spec["containers"].append(proxy)
    spec["securityContext"] = {
        "sysctls": [{"name": "net.ipv4.ip_unprivileged_port_start", "value": "0"}],
        **(spec.get("securityContext") or {}),
    }


def _init_container(
    proxy: JSONMapping, annotations: Mapping[str, str], config: _ProxyConfig, own: JSONMapping
) -> JSONObject:
    """Return the init container that redirects the pod's traffic, except that of the proxy's user."""
    user = proxy["securityContext"]["runAsUser"]
    if not isinstance(user, int) or user <= 0:
        raise InjectionError(f"{PROXY_CONTAINER} cannot run as user {user!r}: that user's traffic bypasses the proxy")
    rights = {
        "runAsUser": 0,
        "runAsGroup": 0,
        "runAsNonRoot": False,
        "capabilities": {"add": ["NET_ADMIN"], "drop": ["ALL"]},
    }
    container = {
        "name": _INIT_CONTAINER,
        "image": proxy["image"],
        "command": ["nft", ruleset(annotations, user) + (f"\n{dns_ruleset(user)}" if config.captures_dns else "")],
        "resources": proxy["resources"],
        "securityContext": _CONFINED | rights,
    }
    return _customized(container, own)


def _add_sidecar(spec: JSONObject, proxy: JSONObject, init: JSONObject | None) -> None:
    """Add the container ``proxy`` to a pod spec as a native sidecar, which starts before the application.

    It also stops after the application. Without an ``init`` container that captures traffic, the application is told
    to use it as an HTTP proxy.
    """
    ours = [proxy | {"restartPolicy": "Always"}]
    if init:
        ours.insert(0, init)
    else:
        variables = [
            {"name": name, "value": f"http://127.0.0.1:{HTTP_PROXY_PORT}"} for name in ("http_proxy", "HTTP_PROXY")
        ]
        for container in spec["containers"]:
            container["env"] = [*variables, *(container.get("env") or ())]
    spec["initContainers"][:0] = ours
