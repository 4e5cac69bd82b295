"""The attributes taken from a pod's owners and other related objects."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import datetime
from typing import Any, Final

from sextant._shared.foundation.formats.regex import Regex
from sextant._systems.collector.processors.k8s_attributes.config import Extract, FieldRule

type Object = Mapping[str, Any]
_OTEL_ANNOTATION: Final = FieldRule(tag_name="$1", key_regex=r"resource\.opentelemetry\.io/(.+)")
_SCHEDULED: Final = Regex(r"(.*)-(\d{8})")
_DAY: Final = 86400


class FieldRules:
    """The label and annotation extraction rules for one kind of Kubernetes object."""

    def __init__(self, kind: str, extract: Extract) -> None:
        annotations = [*extract.annotations, *([_OTEL_ANNOTATION] if extract.otel_annotations else [])]
        self.labels = [_reader(label, f"k8s.{kind}.label.") for label in extract.labels if _is_of(label, kind)]
        self.annotations = [
            _reader(annotation, f"k8s.{kind}.annotation.") for annotation in annotations if _is_of(annotation, kind)
        ]

    def __bool__(self) -> bool:
        return bool(self.labels or self.annotations)

    def read(self, found: Object) -> dict[str, str]:
        """Extract attributes from an object's labels and annotations."""
        return read_fields(self.labels, found, "labels") | read_fields(self.annotations, found, "annotations")


type Reader = Callable[[Mapping[str, str]], Iterator[tuple[str, str]]]


def read_fields(readers: Sequence[Reader], found: Object, name: str) -> dict[str, str]:
    values = found["metadata"].get(name) or {}
    return dict(pair for reader in readers for pair in reader(values))


def _is_of(rule: FieldRule, kind: str) -> bool:
    return {"": "pod", "horizontalpodautoscaler": "hpa"}.get(rule.from_, rule.from_) == kind


def _reader(rule: FieldRule, prefix: str) -> Reader:
    if not rule.key_regex:
        name = rule.tag_name or prefix + rule.key
        return lambda values: iter([(name, values[rule.key])] if rule.key in values else [])
    pattern = Regex(rule.key_regex)

    def read(values: Mapping[str, str]) -> Iterator[tuple[str, str]]:
        for key, value in values.items():
            name = pattern.expand(key, rule.tag_name if pattern.group_names else "")
            if name is not None and value:
                yield name or prefix + key, value

    return read


def owner(found: Object, kind: str) -> Object | None:
    """Return the object's ownerReference of the given kind, or None."""
    references = found["metadata"].get("ownerReferences") or ()
    return next((reference for reference in references if reference.get("kind") == kind), None)


def deployment_name(replicaset: str, pod: Object) -> str:
    """Derive a Deployment's name by removing the pod template hash from its ReplicaSet's name.

    Return "" if there is no such suffix.
    """
    template = (pod["metadata"].get("labels") or {}).get("pod-template-hash")
    return replicaset.removesuffix(f"-{template}") if template and replicaset.endswith(f"-{template}") else ""


def cronjob_name(job: str, pod: Object) -> str:
    """Derive a CronJob's name by removing the scheduled-time suffix from its Job's name.

    Return "" if there is no such suffix.
    """
    _, name, minute = _SCHEDULED.groups(job) or ("", "", "")
    if not name or not minute:
        return ""
    created = datetime.fromisoformat(pod["metadata"]["creationTimestamp"]).timestamp()
    return name if abs(created - int(minute) * 60) <= _DAY else ""
