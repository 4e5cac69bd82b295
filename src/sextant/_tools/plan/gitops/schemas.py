"""Judges the objects of Flux and Argo CD whose CRDs are not in Git, by the usual fields of their stable APIs.

It can only say that an edit is valid. The cluster's release is not known, so the shapes have only what all CRDs accept,
from the first Flux that serves the API version, and from Argo CD 2.10. Any other field or value stays a gap.

A shape is a type, a pattern for a string, a list with the shape of its items, or a dictionary of fields. A field that
is required ends in ``!``, and ``*`` stands for any field.
"""

import json
import re
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject

_ABSENT = object()
_DURATION = r"([0-9]+(\.[0-9]+)?(ms|s|m|h))+"
_SHORT_DURATION = r"([0-9]+(\.[0-9]+)?(ms|s|m))+"
_LABEL = r".{1,63}"
_NAME = r".{1,253}"
_STRINGS = {"*": str}
_METADATA = {"labels": _STRINGS, "annotations": _STRINGS}
_LOCAL = {"name!": str}
_REFERENCE = {"name!": _NAME, "namespace": _LABEL}
_TARGET = dict.fromkeys(("group", "version", "kind", "name", "namespace", "labelSelector", "annotationSelector"), str)
_OVERLAY = {
    "patches": [{"patch!": str, "target": _TARGET}],
    "images": [{"name!": str, "newName": str, "newTag": str, "digest": str}],
}
_DATA = {"name!": _NAME, "kind!": "Secret|ConfigMap", "optional": bool}
_OWNER = {
    "interval!": _DURATION,
    "timeout": _DURATION,
    "suspend": bool,
    "dependsOn": [_REFERENCE],
    "targetNamespace": _LABEL,
}
_KUSTOMIZATION = {
    **_OWNER,
    **_OVERLAY,
    "prune!": bool,
    "sourceRef!": _REFERENCE | {"kind!": "GitRepository|OCIRepository|Bucket"},
    "path": str,
    "retryInterval": _DURATION,
    "wait": bool,
    "force": bool,
    "components": [str],
    "commonMetadata": _METADATA,
    "decryption": {"provider!": "sops", "secretRef": _LOCAL},
    "healthChecks": [_REFERENCE | {"kind!": str, "apiVersion": str}],
    "postBuild": {"substitute": _STRINGS, "substituteFrom": [_DATA]},
}
_REMEDIATION = {"retries": int, "remediateLastFailure": bool, "ignoreTestFailures": bool}
_ACTION = {"timeout": _DURATION, "disableHooks": bool, "disableWait": bool}
_DEPLOYMENT = _ACTION | {"crds": "Skip|Create|CreateReplace", "disableWaitForJobs": bool}
_CHART = {
    "chart!": r".{1,2048}",
    "sourceRef!": _REFERENCE | {"kind!": "HelmRepository|GitRepository|Bucket"},
    "version": str,
    "interval": _DURATION,
    "reconcileStrategy": "ChartVersion|Revision",
    "valuesFiles": [str],
}
_RELEASE = {
    **_OWNER,
    "chart": {"spec!": _CHART},
    "chartRef": _REFERENCE | {"kind!": "OCIRepository|HelmChart"},
    "releaseName": r".{1,53}",
    "storageNamespace": _LABEL,
    "maxHistory": int,
    "values": dict,
    "valuesFrom": [_DATA | {"valuesKey": r"[-._a-zA-Z0-9]{1,253}", "targetPath": r"[-\w./]{1,250}"}],
    "postRenderers": [{"kustomize": _OVERLAY}],
    "driftDetection": {"mode": "enabled|warn|disabled", "ignore": [{"paths!": [str], "target": _TARGET}]},
    "install": _DEPLOYMENT | {"createNamespace": bool, "replace": bool, "remediation": _REMEDIATION},
    "upgrade": _DEPLOYMENT | {"cleanupOnFail": bool, "remediation": _REMEDIATION | {"strategy": "rollback|uninstall"}},
    "rollback": _ACTION | {"cleanupOnFail": bool, "recreate": bool},
    "uninstall": _ACTION | {"keepHistory": bool},
    "test": {"enable": bool},
}
_SOURCE = {"interval!": _DURATION, "timeout": _SHORT_DURATION, "suspend": bool, "secretRef": _LOCAL, "ignore": str}
_GIT_REPOSITORY = _SOURCE | {
    "url!": r"(http|https|ssh)://.*",
    "ref": dict.fromkeys(("branch", "tag", "semver", "name", "commit"), str),
}
_OCI_REPOSITORY = _SOURCE | {
    "url!": r"oci://.*",
    "ref": dict.fromkeys(("tag", "semver", "digest"), str),
    "layerSelector": {"mediaType": str, "operation": "extract|copy"},
}
_HELM_REPOSITORY = {
    "url!": r"(http|https|oci)://.*",
    "type": "default|oci",
    "interval": _DURATION,
    "timeout": _SHORT_DURATION,
    "secretRef": _LOCAL,
}
_ARGO_SOURCE = {
    "repoURL!": str,
    **dict.fromkeys(("targetRevision", "path", "chart", "ref"), str),
    "directory": {"recurse": bool, "include": str, "exclude": str},
    "kustomize": {"images": [str], "namespace": str, "namePrefix": str, "nameSuffix": str, "components": [str]},
    "helm": {
        "releaseName": str,
        "values": str,
        "valuesObject": dict,
        "valueFiles": [str],
        "ignoreMissingValueFiles": bool,
        "skipCrds": bool,
        "parameters": [{"name": str, "value": str, "forceString": bool}],
    },
}
_IGNORED = {
    "kind!": str,
    **dict.fromkeys(("group", "name", "namespace"), str),
    **{field: [str] for field in ("jsonPointers", "jqPathExpressions", "managedFieldsManagers")},
}
_APPLICATION = {
    "project!": str,
    "destination!": dict.fromkeys(("server", "name", "namespace"), str),
    "source": _ARGO_SOURCE,
    "sources": [_ARGO_SOURCE],
    "ignoreDifferences": [_IGNORED],
    "revisionHistoryLimit": int,
    "syncPolicy": {
        "automated": dict.fromkeys(("prune", "selfHeal", "allowEmpty"), bool),
        "syncOptions": [str],
        "managedNamespaceMetadata": _METADATA,
        "retry": {"limit": int, "backoff": {"duration": str, "maxDuration": str, "factor": int}},
    },
}
_GIT_GENERATOR = {
    "repoURL!": str,
    "revision!": str,
    "directories": [{"path!": str, "exclude": bool}],
    "files": [{"path!": str}],
}
_APPLICATION_SET = {
    "generators!": [{"list": {"elements!": [dict]}, "git": _GIT_GENERATOR}],
    "template!": {"metadata!": _METADATA | {"name": str, "namespace": str, "finalizers": [str]}, "spec!": _APPLICATION},
    "templatePatch": str,
    "goTemplate": bool,
    "goTemplateOptions": [str],
}
_SPECS: dict[tuple[str, str], object] = {
    ("kustomize.toolkit.fluxcd.io/v1", "Kustomization"): _KUSTOMIZATION,
    ("helm.toolkit.fluxcd.io/v2", "HelmRelease"): _RELEASE,
    ("source.toolkit.fluxcd.io/v1", "GitRepository"): _GIT_REPOSITORY,
    ("source.toolkit.fluxcd.io/v1", "OCIRepository"): _OCI_REPOSITORY,
    ("source.toolkit.fluxcd.io/v1", "HelmRepository"): _HELM_REPOSITORY,
    ("argoproj.io/v1alpha1", "Application"): _APPLICATION,
    ("argoproj.io/v1alpha1", "ApplicationSet"): _APPLICATION_SET,
}


def is_surely_valid(old: JSONObject | None, new: JSONObject) -> bool:
    """Whether the schema accepts ``new``. The cluster has accepted ``old``, so what that has too needs no shape."""
    spec = _SPECS.get((new["apiVersion"], new["kind"]))
    shape = {"apiVersion": str, "kind": str, "metadata": dict, "spec!": spec}
    is_comparable = old is not None and old["apiVersion"] == new["apiVersion"]
    if spec is None or not _fits(new, old if is_comparable else _ABSENT, shape):
        return False
    return spec is not _RELEASE or ("chart" in new["spec"]) != ("chartRef" in new["spec"])


def _fits(value: Any, old: Any, shape: Any) -> bool:
    if value == old and json.dumps(value, sort_keys=True) == json.dumps(old, sort_keys=True):  # 1 equals True
        return True
    if isinstance(shape, str):
        return isinstance(value, str) and bool(re.fullmatch(shape, value, re.ASCII))
    if isinstance(shape, list):
        return isinstance(value, list) and _has_items(value, old if isinstance(old, list) else [], shape[0])
    if isinstance(shape, dict):
        return isinstance(value, dict) and _has_fields(value, old if isinstance(old, dict) else {}, shape)
    return type(value) is shape and (shape is not int or abs(value) < 1 << 63)


def _has_items(items: list[Any], old: list[Any], shape: Any) -> bool:
    return all(any(_fits(item, former, shape) for former in (_ABSENT, *old)) for item in items)


def _has_fields(value: JSONObject, old: JSONObject, shape: dict[str, Any]) -> bool:
    """Whether a mapping has the fields that ``shape`` requires, and each of its fields fits.

    An unknown field may not go either, since a rule of the schema may ask for it.
    """
    fields = {field.removesuffix("!"): inner for field, inner in shape.items()}
    unknown = set() if "*" in shape else old.keys() - fields.keys()
    required = {field.removesuffix("!") for field in shape if field.endswith("!")}
    return value.keys() >= required | unknown and all(
        _fits(inner, old.get(field, _ABSENT), fields.get(field, fields.get("*"))) for field, inner in value.items()
    )
