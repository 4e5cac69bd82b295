"""The names of objects: how a sentence gives them, and what a generated one stands for."""

import re

from sextant._tools.diagnosis.findings import ObjectRef

_GENERATED_NAME = re.compile(r"(.+)-[2456789bcdfghkmt]{10}")  # with the hash that kustomize appends


def located(ref: ObjectRef) -> str:
    return f"{ref} in {ref.namespace}" if ref.namespace else str(ref)


def generator_of(ref: ObjectRef) -> tuple[str, str] | None:
    """Return the namespace of a generated ConfigMap, and its name without the hash."""
    generated = _GENERATED_NAME.fullmatch(ref.name)
    return (ref.namespace, generated[1]) if generated and (ref.kind, ref.group) == ("ConfigMap", "") else None
