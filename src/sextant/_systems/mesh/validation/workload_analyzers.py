"""Analysis of namespaces and pods, and of Istio's annotations on them and on Services."""

import re
from collections.abc import Iterator
from typing import Final

from sextant._systems.mesh.inject.capture import PROXY_USER, InjectionError, ruleset
from sextant._systems.mesh.inject.opt_in import INJECT, NAMESPACE_LABEL, REVISION
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.validation.messages import Finding
from sextant._systems.mesh.validation.selector_analyzers import wants_proxy

_NAMES: Final = {
    "Namespace": """
        istio.io/use-waypoint-canary-weight networking.istio.io/traffic-distribution
        topology.istio.io/controlPlaneClusters
    """,
    "Pod": """
        ambient.istio.io/bypass-inbound-capture ambient.istio.io/dns-capture ambient.istio.io/redirection
        inject.istio.io/templates istio.io/reroute-virtual-interfaces istio.io/rev prometheus.istio.io/merge-metrics
        prometheus.istio.io/scrape-targets
        proxy.istio.io/config proxy.istio.io/overrides readiness.status.sidecar.istio.io/applicationPorts
        readiness.status.sidecar.istio.io/failureThreshold readiness.status.sidecar.istio.io/initialDelaySeconds
        readiness.status.sidecar.istio.io/periodSeconds sidecar.istio.io/agentLogLevel
        sidecar.istio.io/bootstrapOverride sidecar.istio.io/capNetBindService sidecar.istio.io/componentLogLevel
        sidecar.istio.io/discoveryAddress sidecar.istio.io/extraStatTags sidecar.istio.io/inject
        sidecar.istio.io/interceptionMode sidecar.istio.io/logLevel sidecar.istio.io/nativeSidecar
        sidecar.istio.io/proxyCPU sidecar.istio.io/proxyCPULimit sidecar.istio.io/proxyImage
        sidecar.istio.io/proxyImageType sidecar.istio.io/proxyMemory sidecar.istio.io/proxyMemoryLimit
        sidecar.istio.io/rewriteAppHTTPProbers sidecar.istio.io/statsCompression
        sidecar.istio.io/statsEvictionInterval sidecar.istio.io/statsFlushInterval
        sidecar.istio.io/statsHistogramBins sidecar.istio.io/statsHistogramBuckets
        sidecar.istio.io/statsInclusionPrefixes sidecar.istio.io/statsInclusionRegexps
        sidecar.istio.io/statsInclusionSuffixes sidecar.istio.io/status sidecar.istio.io/userVolume
        sidecar.istio.io/userVolumeMount status.sidecar.istio.io/port traffic.sidecar.istio.io/excludeInboundPorts
        traffic.sidecar.istio.io/excludeInterfaces traffic.sidecar.istio.io/excludeOutboundIPRanges
        traffic.sidecar.istio.io/excludeOutboundPorts traffic.sidecar.istio.io/includeInboundPorts
        traffic.sidecar.istio.io/includeOutboundIPRanges traffic.sidecar.istio.io/includeOutboundPorts
        traffic.sidecar.istio.io/kubevirtInterfaces
    """,
    "Service": """
        alpha.istio.io/canonical-serviceaccounts alpha.istio.io/kubernetes-serviceaccounts
        istio.io/use-waypoint-canary-weight networking.istio.io/exportTo networking.istio.io/traffic-distribution
        traffic.istio.io/nodeSelector
    """,
    "other kinds": """
        ambient.istio.io/waypoint-inbound-binding gateway.istio.io/name-override gateway.istio.io/service-account
        istio.io/autoRegistrationGroup istio.io/connectedAt istio.io/disconnectedAt istio.io/dry-run
        istio.io/workloadController kubernetes.io/ingress.class networking.istio.io/service-type
    """,
}
_ANNOTATIONS: Final = {kind: frozenset(names.split()) for kind, names in _NAMES.items()}
"""The annotations of Istio's API, by the kind that takes them."""
_ANYWHERE: Final = ("galley.istio.io/analyze-suppress", "gateway.istio.io/controller-version", "istio.io/rev")
_DEPRECATED: Final = re.compile(
    r"alpha\.istio\.io/.*|traffic\.sidecar\.istio\.io/kubevirtInterfaces"
    r"|sidecar\.istio\.io/(discoveryAddress|extraStatTags|inject|statsCompression|statsInclusion.*)"
)
_FORMS: Final = (
    (re.compile(r"(readiness\.)?status\.sidecar\.istio\.io/(port|.*Seconds|.*Threshold)"), r"[0-9]+"),
    (re.compile(r"sidecar\.istio\.io/rewriteAppHTTPProbers|prometheus\.istio\.io/merge-metrics"), r"(?i:true|false)"),
    (re.compile(r"sidecar\.istio\.io/interceptionMode"), r"REDIRECT|NONE"),
    (re.compile(r"networking\.istio\.io/traffic-distribution"), r"(?i:PreferClose|PreferSameZone|PreferSameNode)"),
)
"""Patterns of annotation names, each with the pattern of its values."""
_MODE_LABELS: Final = (NAMESPACE_LABEL, REVISION, "istio.io/dataplane-mode")


def is_system(world: World, namespace: str) -> bool:
    return namespace == world.settings.root_namespace or namespace.startswith("kube-")


def namespace(world: World, config: Config) -> Iterator[Finding]:
    labels = [f"{key}={config.labels[key]}" for key in _MODE_LABELS if key in config.labels]
    if len(labels) > 1 and config.labels.get(NAMESPACE_LABEL, "enabled") == "enabled":
        message = f"The namespace has more than one injection label: {', '.join(labels)}."
        yield Finding("NamespaceMultipleInjectionLabels", message)
    elif not labels and not is_system(world, config.name):
        message = (
            f"Its pods get no sidecars. Label it {NAMESPACE_LABEL}=enabled, or disabled to say that this is meant."
        )
        yield Finding("NamespaceNotInjected", message)
    elif config.labels.get(_MODE_LABELS[2]) == "ambient":
        yield Finding("IneffectivePolicy", "Ambient mode is not supported: pods without a sidecar are not in the mesh.")


def pod(world: World, config: Config) -> Iterator[Finding]:
    if not config.spec["hasProxy"] and wants_proxy(world, config):
        yield Finding("PodMissingProxy", "The pod is missing the Istio proxy. Restart or redeploy the workload.")
    if config.spec["awaitsInjection"] and config.spec["hasProxy"]:
        yield Finding(
            "ImageAutoWithoutInjectionError", "The pod has the image 'auto', which injection did not replace."
        )
    if PROXY_USER in config.spec["users"]:
        message = f"User ID {PROXY_USER} is reserved for the proxy: a container with it bypasses the sidecar."
        yield Finding("InvalidApplicationUID", message)
    try:
        ruleset(config.annotations)
    except InjectionError as error:
        yield Finding("InvalidAnnotation", str(error))


def annotations(_world: World, config: Config) -> Iterator[Finding]:
    for key, value in config.annotations.items():
        kinds = [kind for kind, names in _ANNOTATIONS.items() if key in names]
        if key in _ANYWHERE or not (kinds or f".{key.partition('/')[0]}".endswith(".istio.io")):
            continue
        if _DEPRECATED.fullmatch(key) and not (key == INJECT and INJECT in config.labels):
            yield Finding("DeprecatedAnnotation", f"Istio has deprecated the annotation {key}.")
        if not kinds:
            yield Finding("UnknownAnnotation", f"Unknown annotation: {key}")
        elif config.kind not in kinds:
            yield Finding("MisplacedAnnotation", f"{key} has no effect here; it is for {', '.join(kinds)}.")
        for form in (form for names, form in _FORMS if names.fullmatch(key) and not re.fullmatch(form, value)):
            yield Finding("InvalidAnnotation", f"The value {value!r} of {key} does not match {form}.")
