"""Strategies of Event in the core and events.k8s.io groups.

Validation is laxer in the core group, which old event recorders use.
"""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field, meta
from sextant._shared.kube.apimachinery.field import FieldError, Path
from sextant._shared.kube.apimachinery.validation import dns1123_subdomain, path_segment
from sextant._shared.kube.kinds.conversion import convert
from sextant._shared.kube.kinds.strategies import checks
from sextant._shared.kube.kinds.strategies.generic import Strategy, changed, unchanged

_MAX_BYTES = {"reportingInstance": 128, "action": 128, "reason": 128, "message": 1024, "note": 1024}
# With the names that errors have: those of the core group.
_DEPRECATED_FIELDS = {
    "deprecatedCount": "count",
    "deprecatedFirstTimestamp": "firstTimestamp",
    "deprecatedLastTimestamp": "lastTimestamp",
    "deprecatedSource": "source",
}
_IMMUTABLE = (
    *("involvedObject", "reason", "message", "source", "firstTimestamp", "lastTimestamp", "count", "type", "eventTime"),
    *("action", "related", "reportingComponent", "reportingInstance"),
)


class EventStrategy(Strategy):
    """Strategy of Event, which must be in the namespace of its involved object."""

    name_check = staticmethod(path_segment)
    qualifies_finalizers = False

    def check(self, obj: JSONObject) -> list[FieldError]:
        is_core = obj.get("apiVersion") != "events.k8s.io/v1"
        target, reporter = ("involvedObject", "reportingComponent") if is_core else ("regarding", "reportingController")
        namespace, errors = (obj.get(target) or {}).get("namespace") or "", []
        of_cluster = ("default", "kube-system") if obj.get("eventTime") else ("", "default")
        if meta.namespace(obj) not in ((namespace,) if namespace else of_cluster) and (
            namespace == "" or not obj.get("eventTime")
        ):
            errors.append(
                field.invalid(Path("involvedObject", "namespace"), namespace, "does not match event.namespace")
            )
        if obj.get("eventTime"):
            errors += checks.present(obj, (reporter, "reportingInstance", "action", "reason"), Path())
            errors += checks.qualified(obj.get(reporter), Path(reporter))
            errors += [
                field.invalid("message" if name == "note" else name, "", f"can have at most {limit} characters")
                for name, limit in _MAX_BYTES.items()
                if len((obj.get(name) or "").encode()) > limit
            ]
        return errors

    def selectable(self, obj: JSONObject) -> dict[str, str]:
        if obj.get("apiVersion") == "events.k8s.io/v1":
            return _event_values(obj, "regarding", "reportingController")
        values = _event_values(obj, "involvedObject", "reportingComponent")
        source = (obj.get("source") or {}).get("component") or obj.get("reportingComponent") or ""
        return {**values, "source": source}


class EventV1Strategy(EventStrategy):
    """Strategy of events.k8s.io/v1 Event, of which only the series and the metadata may change."""

    name_check = staticmethod(dns1123_subdomain)
    qualifies_finalizers = True

    def check(self, obj: JSONObject) -> list[FieldError]:
        errors = self._check_with_series(obj)
        if obj.get("type") not in ("Normal", "Warning"):
            errors.append(field.invalid("type", "", f"has invalid value: {obj.get('type') or ''}"))
        return errors + [
            field.invalid(core_name, "", "needs to be unset")
            for name, core_name in _DEPRECATED_FIELDS.items()
            if (any(value.values()) if isinstance(value := obj.get(name), dict) else value)
        ]

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        errors = unchanged(convert(new, "v1"), convert(old, "v1"), _IMMUTABLE)
        return self._check_with_series(new) + (errors or changed(new, old, ("related",), Path()))

    def _check_with_series(self, obj: JSONObject) -> list[FieldError]:
        errors, series = super().check(obj), obj.get("series")
        if series is not None and (series.get("count") or 0) < 2:
            errors.append(field.invalid("series.count", "", "should be at least 2"))
        return errors


def _event_values(obj: JSONObject, target: str, reporter: str) -> dict[str, str]:
    about = obj.get(target) or {}
    parts = ("kind", "namespace", "name", "uid", "apiVersion", "resourceVersion", "fieldPath")
    values = {f"{target}.{part}": about.get(part) or "" for part in parts}
    return {**values, **{name: obj.get(name) or "" for name in ("reason", "type", reporter)}}


STRATEGIES: dict[tuple[str, str], type[Strategy]] = {
    ("", "Event"): EventStrategy,
    ("events.k8s.io", "Event"): EventV1Strategy,
}
