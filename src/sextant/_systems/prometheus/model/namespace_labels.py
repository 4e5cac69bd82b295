"""How a selector names Kubernetes namespaces. The console and the metrics server must agree on it."""

from collections.abc import Iterable
from typing import Final

from sextant._shared.promlib.model.labels import Matcher

NAMESPACE_LABELS: Final = ("namespace", "k8s_namespace_name", "destination_workload_namespace")
"""The labels that name a series' namespace: when it is scraped, sent by OTLP, or reported by Istio."""
SINCE_PARAMETER: Final = "namespace_since"


def namespace_label(matchers: Iterable[Matcher]) -> str:
    """Return the label by which a selector is limited to namespaces."""
    named = {matcher.name for matcher in matchers}
    return next((label for label in NAMESPACE_LABELS if label in named), NAMESPACE_LABELS[0])
