"""Predicates for the argument ``when`` of a reconciler."""

from sextant._shared.kube.client.controller.predicates import (
    Predicate,
    all_of,
    always,
    annotations_changed,
    any_of,
    generation_changed,
    labels_changed,
    negated,
    resource_version_changed,
)

__all__ = [
    "Predicate",
    "all_of",
    "always",
    "annotations_changed",
    "any_of",
    "generation_changed",
    "labels_changed",
    "negated",
    "resource_version_changed",
]
