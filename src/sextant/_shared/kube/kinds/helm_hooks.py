"""Reads the annotations of Helm's hooks. Upstream counterpart: Helm's ``pkg/action/hooks.go``."""

import re
from collections.abc import Iterable

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta


def hook_events(obj: JSONObject) -> list[str]:
    """Return the events, such as ``pre-install``, that an object is a hook of."""
    return _listed(obj, "helm.sh/hook")


def delete_policies(hook: JSONObject) -> list[str]:
    return _listed(hook, "helm.sh/hook-delete-policy")


def in_hook_order(hooks: Iterable[JSONObject]) -> list[JSONObject]:
    """Sort the hooks of one event by weight, then by name."""
    return sorted(hooks, key=lambda hook: (_weight(hook), str(meta.name(hook))))


def _weight(hook: JSONObject) -> int:
    text = str(meta.annotations(hook).get("helm.sh/hook-weight"))
    return int(text) if re.fullmatch(r"[-+]?[0-9]{1,18}", text) else 0


def _listed(obj: JSONObject, annotation: str) -> list[str]:
    return str(meta.annotations(obj).get(annotation) or "").lower().replace(",", " ").split()
