"""Admission plug-ins for node taints: TaintNodesByCondition and DefaultTolerationSeconds."""

from typing import Any

from sextant._systems.kubernetes.apiserver.admission.chain import CREATE, UPDATE, AdmissionRequest, BasePlugin, only_for

NOT_READY = "node.kubernetes.io/not-ready"
UNREACHABLE = "node.kubernetes.io/unreachable"
DEFAULT_TOLERATION_SECONDS = 300


class TaintNodesByCondition(BasePlugin):
    """Taints a new node as not ready until the node lifecycle controller sees it ready."""

    name = "TaintNodesByCondition"

    @only_for("nodes", on=[CREATE])
    async def mutate(self, request: AdmissionRequest) -> None:
        taints: list[dict[str, Any]] = request.spec().setdefault("taints", [])
        if not any(taint.get("key") == NOT_READY and taint.get("effect") == "NoSchedule" for taint in taints):
            taints.append({"key": NOT_READY, "effect": "NoSchedule"})


class DefaultTolerationSeconds(BasePlugin):
    """Adds five-minute tolerations of the not-ready and unreachable taints to pods that have none."""

    name = "DefaultTolerationSeconds"

    @only_for("pods", on=[CREATE, UPDATE])
    async def mutate(self, request: AdmissionRequest) -> None:
        tolerations: list[dict[str, Any]] = request.spec().get("tolerations") or []
        missing = [key for key in (NOT_READY, UNREACHABLE) if not any(_covers(item, key) for item in tolerations)]
        if missing:
            request.spec()["tolerations"] = tolerations + [_toleration(key) for key in missing]


def _covers(toleration: dict[str, Any], key: str) -> bool:
    return toleration.get("key", "") in {key, ""} and toleration.get("effect", "") in {"NoExecute", ""}


def _toleration(key: str) -> dict[str, Any]:
    return {"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": DEFAULT_TOLERATION_SECONDS}
