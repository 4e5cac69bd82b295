"""Computes the desired status of an object, preserving other controllers' entries."""

from collections.abc import Sequence
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.apimachinery.meta import parse_rfc3339
from sextant._systems.mesh.gatewayapi.classes import CONTROLLER, condition
from sextant._systems.mesh.gatewayapi.references import Problem
from sextant._systems.mesh.gatewayapi.status import status_of
from sextant._systems.mesh.kubernetes.ingress_notices import status_with_errors
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.kinds import GATEWAY_KINDS
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.validation.analyzers import Finding, findings

_ENTRY_KEYS: Final = {"listeners": "name", "parents": "parentRef", "ancestors": "ancestorRef"}
_OWN_CONDITIONS: Final = ("Accepted", "Analyzed", "Programmed", "InsecureFrontendValidationMode")


def wanted_status(world: World, config: Config, old: JSONMapping, refusal: str, now: str) -> JSONObject:
    """Return the desired status of the object ``config``, whose current status is ``old``.

    ``refusal`` is the message with which a proxy NACKed its configuration, if any. Valid Istio objects have no status.
    """
    if config.kind == "Ingress":
        return {**old, **status_with_errors(world, config, parse_rfc3339(now))}
    invalid = "; ".join(world.rejected[config.key][1]) if config.key in world.rejected else ""
    if config.kind in GATEWAY_KINDS:
        return _merged(old, status_of(world, config, invalid or refusal) or {}, now)
    found = [Finding("SchemaValidationError", invalid)] if invalid else findings(world, config)
    conditions = [condition(config, "Programmed", Problem("RefusedByProxy", refusal))] if refusal else []
    if faults := [finding for finding in found if finding.level != "Info"]:
        problem = Problem(faults[0].name, "; ".join(finding.message for finding in faults))
        conditions.append(condition(config, "Accepted" if invalid else "Analyzed", problem))
    messages = [
        {"type": {"code": finding.code, "name": finding.name}, "level": finding.level.upper()} for finding in found
    ]
    return _merged(old, {"conditions": conditions, "validationMessages": messages}, now)


def _merged(old: JSONMapping, ours: JSONMapping, now: str) -> JSONObject:
    status = dict(old)
    for field, value in ours.items():
        before = old.get(field) or []
        if field == "conditions":
            status[field] = _conditions(before, value, now)
        elif field in _ENTRY_KEYS:
            status[field] = _entries(before, value, _ENTRY_KEYS[field], now)
        else:
            status[field] = value
    return {field: value for field, value in status.items() if value != [] or field in old or field == "supportedKinds"}


def _conditions(old: Sequence[JSONMapping], ours: Sequence[JSONObject], now: str) -> list[JSONMapping]:
    since = {
        (condition.get("type"), condition.get("status")): condition.get("lastTransitionTime", now) for condition in old
    }
    fresh = {
        condition["type"]: condition | {"lastTransitionTime": since.get((condition["type"], condition["status"]), now)}
        for condition in ours
    }
    kept = [
        fresh.pop(condition.get("type"), condition)
        for condition in old
        if condition.get("type") in fresh or condition.get("type") not in _OWN_CONDITIONS
    ]
    return [*kept, *fresh.values()]


def _entries(old: Sequence[JSONObject], ours: Sequence[JSONObject], key: str, now: str) -> Sequence[JSONObject]:
    own = [condition for condition in old if condition.get("controllerName", CONTROLLER) == CONTROLLER]
    fresh = [
        _merged(next((condition for condition in own if condition.get(key) == entry[key]), {}), entry, now)
        for entry in ours
    ]
    return old if fresh == own else [*(condition for condition in old if condition not in own), *fresh]
