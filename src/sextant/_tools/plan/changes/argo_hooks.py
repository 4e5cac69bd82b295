"""Argo CD's resource hooks, among which it counts Helm's."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta

HOOK = "argocd.argoproj.io/hook"
_HELM_HOOK = "helm.sh/hook"
_HELM_TYPES = {
    "pre-install": "PreSync",
    "pre-upgrade": "PreSync",
    "post-install": "PostSync",
    "post-upgrade": "PostSync",
}
_HELM_POLICIES = {
    "before-hook-creation": "BeforeHookCreation",
    "hook-succeeded": "HookSucceeded",
    "hook-failed": "HookFailed",
}


def listed(obj: JSONObject, annotation: str) -> set[str]:
    """Return the items of a comma-separated annotation."""
    return {item.strip() for item in str(meta.annotations(obj).get(annotation) or "").split(",")} - {""}


def is_hook(obj: JSONObject) -> bool:
    annotations = meta.annotations(obj)
    return HOOK in annotations or annotations.get(_HELM_HOOK, "crd-install") != "crd-install"


def is_delete_hook(obj: JSONObject) -> bool:
    return any(event.lower().endswith("delete") for event in listed(obj, HOOK) | listed(obj, _HELM_HOOK))


def hook_types(obj: JSONObject) -> set[str]:
    return listed(obj, HOOK) or {_HELM_TYPES[name] for name in listed(obj, _HELM_HOOK) if name in _HELM_TYPES}


def delete_policies(hook: JSONObject) -> set[str]:
    named = listed(hook, f"{HOOK}-delete-policy")
    named |= {_HELM_POLICIES.get(name, "") for name in listed(hook, f"{_HELM_HOOK}-delete-policy")}
    return named.intersection(_HELM_POLICIES.values()) or {"BeforeHookCreation"}


def is_created_anew(obj: JSONObject) -> bool:
    """Whether an object is a hook that is deleted before or after it has run. Others are applied over the last run."""
    return is_hook(obj) and delete_policies(obj) != {"HookFailed"}
