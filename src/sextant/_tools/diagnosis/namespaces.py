"""Selecting a namespace whose labels are only partly known."""

from collections.abc import Mapping

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.labels import selector_from_label_selector


def selects_labels(selector: JSONObject | None, labels: Mapping[str, str], *, has_more: bool) -> bool | None:
    """Whether a selector matches. None if that depends on a label that is not given, and there may be more."""
    parsed = selector_from_label_selector(selector)
    if not has_more or selector is None:
        return parsed.matches(labels)
    known = [one for one in parsed.requirements if one.key in labels]
    if not all(one.matches(labels) for one in known):
        return False
    return True if len(known) == len(parsed.requirements) else None
