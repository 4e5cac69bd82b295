"""The PodSecurity plug-in: rejects pods, and warns about templates and about pods that violate a new level."""

import re
import sys
from collections.abc import Mapping
from typing import Literal, NamedTuple, get_args

import msgspec

from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field, meta, status
from sextant._shared.kube.apimachinery.gvk import GroupKind
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._systems.kubernetes.apiserver.admission.chain import AdmissionRequest, BasePlugin
from sextant._systems.kubernetes.apiserver.admission.listers import ObjectLister
from sextant._systems.kubernetes.apiserver.configfiles import ConfigFile, Section, read_section
from sextant._systems.kubernetes.apiserver.podsecurity.likeness import alike_pods
from sextant._systems.kubernetes.apiserver.podsecurity.pod import Pod, Violation, at, plural
from sextant._systems.kubernetes.apiserver.podsecurity.replicas import prioritized
from sextant._systems.kubernetes.apiserver.podsecurity.standards import LEVELS, violations

PREFIX = "pod-security.kubernetes.io/"
_VERSION = re.compile(r"latest|v1\.(0|[1-9][0-9]{0,8})")
_PODS_CHECKED = 3000
_APPS = ("replicasets.apps", "deployments.apps", "statefulsets.apps", "daemonsets.apps")
_WITH_TEMPLATE = frozenset({"podtemplates", "replicationcontrollers", "cronjobs.batch", "jobs.batch", *_APPS})
_Label = Literal["enforce", "enforce-version", "audit", "audit-version", "warn", "warn-version"]
_LABELS = frozenset(PREFIX + label for label in get_args(_Label))


class _Exemptions(Section):
    usernames: tuple[str, ...] = ()
    namespaces: tuple[str, ...] = ()
    runtime_classes: tuple[str, ...] = ()


class _Settings(ConfigFile):
    defaults: dict[_Label, str] = msgspec.field(default_factory=dict)
    exemptions: _Exemptions = msgspec.field(default_factory=_Exemptions)


class Standard(NamedTuple):
    level: str
    version: str

    def __str__(self) -> str:
        return f"{self.level}:{self.version}"

    def violations(self, obj: JSONObject) -> list[Violation]:
        return violations(Pod(obj, sys.maxsize if self.version == "latest" else int(self.version[3:])), self.level)

    def complaint(self, obj: JSONObject) -> str:
        found = self.violations(obj) if self.level != "privileged" else []
        return (
            f'PodSecurity "{self}": ' + ", ".join(f"{violation.reason} ({violation.detail})" for violation in found)
            if found
            else ""
        )


class PodSecurity(BasePlugin):
    """The PodSecurity admission plug-in. ``settings`` is a PodSecurityConfiguration."""

    name = "PodSecurity"

    def __init__(self, live: ObjectLister, settings: JSONObject) -> None:
        read = read_section(settings, _Settings, "configuration of PodSecurity")
        self._live = live.read_only()
        self._exempt = read.exemptions
        self._defaults = {PREFIX + key: value for key, value in read.defaults.items() if value}
        if errors := _label_errors(self._defaults):
            raise ConfigError(f"configuration of PodSecurity: defaults: {errors[0].body}")

    async def validate(self, request: AdmissionRequest) -> None:
        new, old, resource = request.new, request.old, request.registered.group_resource
        if new is None or request.subresource not in {"", "ephemeralcontainers"}:
            return
        if resource == "namespaces":
            await self._check_namespace(request, meta.labels(new), meta.labels(old or {}))
        elif resource == "pods" and (old is None or _images(new) != _images(old)):
            await self._check(request, new, is_enforced=True)
        elif resource in _WITH_TEMPLATE and (template := pod_template(new) or new.get("template")):
            await self._check(request, template, is_enforced=False)

    async def _check(self, request: AdmissionRequest, pod: JSONObject, *, is_enforced: bool) -> None:
        notes = request.audit_annotations
        if exemption := self._exemption(request.namespace, request.user.name, pod):
            notes[f"{PREFIX}exempt"] = exemption
            return
        labels = meta.labels(await self._live.find("", "namespaces", "", request.namespace) or {})
        if not self._defaults and _LABELS.isdisjoint(labels):
            if is_enforced:
                notes[f"{PREFIX}enforce-policy"] = "privileged:latest"
            return
        enforce, audit, warn = (self._standard(mode, labels) for mode in ("enforce", "audit", "warn"))
        if f"{PREFIX}enforce" in labels and f"{PREFIX}warn" not in labels and _is_stricter(enforce, warn):
            warn = Standard(enforce.level, warn.version if f"{PREFIX}warn-version" in labels else enforce.version)
        if text := audit.complaint(pod):
            notes[f"{PREFIX}audit-violations"] = f"would violate {text}"
        if is_enforced:
            notes[f"{PREFIX}enforce-policy"] = str(enforce)
            if text := enforce.complaint(pod):
                raise status.forbidden(request.group_resource, request.name, f"violates {text}")
        if text := warn.complaint(pod):
            request.warn(f"would violate {text}")

    async def _check_namespace(self, request: AdmissionRequest, new: dict[str, str], old: dict[str, str]) -> None:
        errors = _label_errors(new)
        if errors and errors != _label_errors(old):
            raise status.invalid(GroupKind("", "Namespace"), request.name, errors)
        wanted, former, name = self._standard("enforce", new), self._standard("enforce", old), request.name
        if wanted.level == "privileged" or (wanted.version == former.version and not _is_stricter(wanted, former)):
            return
        if name in self._exempt.namespaces:
            request.warn(
                f'namespace "{name}" is exempt from Pod Security, and the policy (enforce={wanted}) will be ignored'
            )
        elif request.old is not None:
            await self._warn_of_pods(request, wanted)

    async def _warn_of_pods(self, request: AdmissionRequest, wanted: Standard) -> None:
        pods = await self._live.stored("", "pods", request.name)
        if len(pods) > _PODS_CHECKED:
            pods = prioritized(pods, self._exempt.runtime_classes, _PODS_CHECKED)
        if len(pods) > _PODS_CHECKED:
            part = f"the first {_PODS_CHECKED} of {len(pods)} existing pods"
            request.warn(f"new PodSecurity enforce level only checked against {part}")
        by_reasons: dict[str, list[str]] = {}
        for pod, names in alike_pods(pods[:_PODS_CHECKED]):
            if not self._exemption("", "", pod) and (found := wanted.violations(pod)):
                by_reasons.setdefault(", ".join(violation.reason for violation in found), []).extend(names)
        if by_reasons:
            request.warn(
                f'existing pods in namespace "{request.name}" violate the new PodSecurity enforce level "{wanted}"'
            )
        for warning in sorted(_warning_of(names, reasons) for reasons, names in by_reasons.items()):
            request.warn(warning)

    def _exemption(self, namespace: str, user: str, pod: JSONObject) -> str:
        if namespace in self._exempt.namespaces:
            return "namespace"
        if user in self._exempt.usernames:
            return "user"
        return "runtimeClass" if at(pod, "spec.runtimeClassName") in self._exempt.runtime_classes else ""

    def _standard(self, mode: str, labels: Mapping[str, str]) -> Standard:
        """Return a namespace's level and version for a mode. In enforce mode, an unknown level fails closed."""
        given = {**self._defaults, **labels}
        level, version = given.get(PREFIX + mode, "privileged"), given.get(f"{PREFIX}{mode}-version", "latest")
        if level not in LEVELS:
            level = "restricted" if mode == "enforce" else "privileged"
        return Standard(level, version if _VERSION.fullmatch(version) else "latest")


def _warning_of(pod_names: list[str], reasons: str) -> str:
    first, *others = sorted(pod_names)
    more = f" (and {len(others)} other {plural('pod', others)})" if others else ""
    return f"{first}{more}: {reasons}"


def _is_stricter(one: Standard, other: Standard) -> bool:
    return LEVELS.index(one.level) > LEVELS.index(other.level)


def _images(pod: JSONObject) -> list[str]:
    return [container.get("image", "") for container in Pod(pod, 0).containers]


def _label_errors(labels: Mapping[str, str]) -> list[field.FieldError]:
    errors, path = [], field.Path("metadata", "labels")
    for level in (f"{PREFIX}enforce", f"{PREFIX}audit", f"{PREFIX}warn"):
        version = f"{level}-version"
        if labels.get(level, "privileged") not in LEVELS:
            errors.append(field.invalid(path.key(level), labels[level], f"must be one of {', '.join(LEVELS)}"))
        if not _VERSION.fullmatch(labels.get(version, "latest")):
            errors.append(field.invalid(path.key(version), labels[version], 'must be "latest" or "v1.x"'))
    return errors
