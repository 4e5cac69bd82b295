"""Translates one monitor into scrape jobs, and one PrometheusRule into rule groups."""

import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import msgspec

from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject, without_nulls
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.labels import SelectorError, selector_from_label_selector
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._shared.promlib.config.decode import load
from sextant._shared.promlib.config.fields import SettingsError
from sextant._shared.promlib.discovery.settings import KubernetesDiscovery
from sextant._shared.promlib.scrape.config import GlobalConfig, ScrapeConfig
from sextant._shared.wire.egress import EgressPolicy
from sextant._systems.prometheus.monitors import specs
from sextant._systems.prometheus.monitors.credentials import AssetStore, ForbiddenError, http_config
from sextant._systems.prometheus.monitors.relabeling import pod_relabelings, service_relabelings, user_relabelings
from sextant._systems.prometheus.monitors.service_account import http_config_as, names_service_account
from sextant._systems.prometheus.monitors.specs import (
    Endpoint,
    Monitor,
    PodEndpoint,
    PodMonitor,
    RejectedError,
    ServiceMonitor,
)
from sextant._systems.prometheus.rules.groups import Group
from sextant._systems.prometheus.rules.loader import Defaults, RulesError, parse_groups

_DISCOVERY: Final = "kubernetes_sd_configs"
_POSITION: Final = re.compile(r"yaml: unmarshal errors:\s*|\bline \d+: |^(?:\d+:\d+: )+")
"""A position in the generated YAML, which means nothing to the object's author."""
_SAME_NAME: Final = (
    "sample_limit",
    "target_limit",
    "label_limit",
    "label_name_length_limit",
    "label_value_length_limit",
    "keep_dropped_targets",
    "scrape_protocols",
    "fallback_scrape_protocol",
    "scrape_native_histograms",
    "native_histogram_bucket_limit",
    "convert_classic_histograms_to_nhcb",
)
"""The fields of a monitor that a scrape job has under the same name."""


@dataclass(frozen=True, slots=True)
class Translation:
    """What one object adds to the server's configuration. ``ignored`` lists the fields that have no effect."""

    jobs: Sequence[ScrapeConfig] = ()
    groups: Sequence[Group] = ()
    ignored: Sequence[str] = field(default=(), compare=False)


@dataclass(frozen=True, slots=True)
class JobContext:
    """What a monitor's jobs take from the server: its cluster, its ``global`` section and its egress policy."""

    kubeconfig: Path
    defaults: GlobalConfig
    egress: EgressPolicy
    is_privileged: bool = False
    """Whether the monitor is an administrator's, and may scrape as the server's own user."""


async def translate_monitor(obj: JSONObject, assets: AssetStore, context: JobContext) -> Translation:
    """Return one scrape job for each endpoint of a ServiceMonitor or PodMonitor.

    Raises:
        RejectedError: the monitor is invalid, or uses a field that is not allowed.

    """
    kind: type[ServiceMonitor | PodMonitor] = ServiceMonitor if obj["kind"] == "ServiceMonitor" else PodMonitor
    decoded, ignored = specs.decode(obj.get("spec") or {}, kind)
    assert isinstance(decoded, ServiceMonitor | PodMonitor)
    if decoded.scrape_class:
        raise RejectedError(f"scrapeClass {decoded.scrape_class!r} not found: this server has no scrape classes")
    common = _limits(decoded) | {_DISCOVERY: [_discovery(decoded, meta.namespace(obj), context.kubeconfig)]}
    common = _without_lifted_limits(common)
    prefix, path = ("serviceMonitor", "endpoints") if kind is ServiceMonitor else ("podMonitor", "podMetricsEndpoints")
    jobs = []
    for index, endpoint in enumerate(decoded.endpoints):
        try:
            document = (
                common | _endpoint(decoded, endpoint, meta.key_of(obj)) | await _access(endpoint, assets, context)
            )
            document["job_name"] = f"{prefix}/{meta.key_of(obj)}/{index}"
            jobs.append(_job(document, meta.namespace(obj), context))
        except ForbiddenError:
            raise
        except (RejectedError, SettingsError) as error:
            raise RejectedError(f"{path}[{index}]: {_POSITION.sub('', str(error))}") from error
        if endpoint.enable_http2:
            ignored.append(f"spec.{path}[{index}].enableHttp2")
    return Translation(jobs=jobs, ignored=ignored)


def translate_rules(obj: JSONObject, defaults: Defaults) -> Translation:
    """Return the rule groups of a PrometheusRule, under the file name that prometheus-operator gives them.

    Raises:
        RejectedError: a rule is invalid.

    """
    decoded, ignored = specs.decode(obj.get("spec") or {}, specs.PrometheusRule)
    for group in decoded.groups:
        group.interval, group.query_offset = group.interval or None, group.query_offset or None
        for rule in group.rules:
            rule.for_, rule.keep_firing_for = rule.for_ or None, rule.keep_firing_for or None
    text = yamlio.dump(without_nulls(msgspec.to_builtins(decoded)))
    try:
        groups = parse_groups(f"{meta.namespace(obj)}-{meta.name(obj)}-{meta.uid(obj)}.yaml", text, defaults)
    except RulesError as error:
        raise RejectedError("; ".join(_POSITION.sub("", problem) for problem in error.problems)) from error
    return Translation(groups=groups, ignored=ignored)


async def _access(endpoint: Endpoint, assets: AssetStore, context: JobContext) -> JSONObject:
    if not names_service_account(endpoint):
        return await http_config(endpoint, assets)
    identity = load_file(context.kubeconfig).client_config() if context.is_privileged else None
    return await http_config_as(identity, endpoint, assets)


def _job(document: JSONObject, namespace: str, context: JobContext) -> ScrapeConfig:
    job = load(yamlio.dump(without_nulls(document)), ScrapeConfig, {_DISCOVERY: KubernetesDiscovery})
    job.inherit(context.defaults)
    job.trusts_relabeling = False
    job.trusts_pod_ip = job.discovery.by_key[_DISCOVERY][0].namespaces.names == [namespace]
    if job.http.oauth2 is not None:
        job.http.oauth2.egress = context.egress
    return job


def _endpoint(monitor: ServiceMonitor | PodMonitor, endpoint: Endpoint, key: str) -> JSONObject:
    if isinstance(monitor, ServiceMonitor):
        relabelings = service_relabelings(monitor, endpoint)
    else:
        assert isinstance(endpoint, PodEndpoint)
        relabelings = pod_relabelings(monitor, endpoint, key)
    return {
        "honor_labels": endpoint.honor_labels,
        "honor_timestamps": endpoint.honor_timestamps,
        "track_timestamps_staleness": endpoint.track_timestamps_staleness,
        "scrape_interval": endpoint.interval or None,
        "scrape_timeout": endpoint.scrape_timeout or None,
        "metrics_path": endpoint.path or None,
        "params": endpoint.params,
        "scheme": endpoint.scheme.lower() or None,
        "relabel_configs": list(relabelings),
        "metric_relabel_configs": list(user_relabelings(endpoint.metric_relabelings)),
    }


def _limits(monitor: Monitor) -> JSONObject:
    factor = monitor.native_histogram_min_bucket_factor
    try:
        factor = Quantity.parse(factor).as_float() if isinstance(factor, str) else factor
    except ValueError as error:
        raise RejectedError(f"nativeHistogramMinBucketFactor: {error}") from error
    return {name: getattr(monitor, name) for name in _SAME_NAME} | {
        "body_size_limit": monitor.body_size_limit or None,
        "always_scrape_classic_histograms": monitor.scrape_classic_histograms,
        "native_histogram_min_bucket_factor": factor,
    }


def _without_lifted_limits(document: JSONObject) -> JSONObject:
    """Leave out a limit of 0, which many charts write. It would lift the built-in one, which protects the server."""
    has_size = re.search(r"[1-9]", document["body_size_limit"] or "")  # not "0" or "0MB"
    return document | {
        "sample_limit": document["sample_limit"] or None,
        "body_size_limit": document["body_size_limit"] if has_size else None,
    }


def _discovery(monitor: ServiceMonitor | PodMonitor, namespace: str, kubeconfig: Path) -> JSONObject:
    try:
        selector = selector_from_label_selector(msgspec.to_builtins(monitor.selector))
    except SelectorError as error:
        raise RejectedError(f"selector: {error}") from error
    roles = [monitor.service_discovery_role.lower(), "service"] if isinstance(monitor, ServiceMonitor) else ["pod"]
    config: JSONObject = {"role": roles[0], "kubeconfig_file": str(kubeconfig)}
    if not monitor.namespace_selector.any:
        config["namespaces"] = {"names": monitor.namespace_selector.match_names or [namespace]}
    if monitor.attach_metadata is not None:
        config["attach_metadata"] = {"node": monitor.attach_metadata.node}
    if monitor.selector_mechanism == "RoleSelector":
        config["selectors"] = [{"role": role, "label": str(selector)} for role in roles]
    return config
