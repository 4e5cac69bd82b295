"""What ``source.kustomize`` changes in a kustomization. Argo CD runs ``kustomize edit``, which kubectl lacks."""

import re
from collections.abc import Callable

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.plan.gitops.argo.specs import Kustomize, parse
from sextant._tools.plan.gitops.model import RenderError

_IMAGE = re.compile(
    r"(?:(?P<name>[^=]*)=)?(?P<newName>[^@]*?)(?::(?P<newTag>[\w.*-]*))?(?:@(?P<digest>.*))?", re.DOTALL
)


def edit(kustomization: JSONObject, options: Kustomize, expand: Callable[[str], str]) -> None:
    """Apply the options. ``expand`` substitutes the variables of Argo CD's build environment."""
    names = {"namePrefix": options.name_prefix, "nameSuffix": options.name_suffix, "namespace": options.namespace}
    kustomization.update({field: value for field, value in names.items() if value})
    _set_by_name(kustomization, "images", [_image(expand(text)) for text in options.images])
    _set_by_name(kustomization, "replicas", [{"name": one.name, "count": one.count} for one in options.replicas])
    labels = {name: expand(value) for name, value in options.common_labels.items()}
    if labels and options.label_without_selector:
        _append(kustomization, "labels", [{"pairs": labels, "includeTemplates": options.label_include_templates}])
    else:
        _add_pairs(kustomization, "commonLabels", labels, force=options.force_common_labels)
    annotations = options.common_annotations
    if options.common_annotations_envsubst:
        annotations = {name: expand(value) for name, value in annotations.items()}
    _add_pairs(kustomization, "commonAnnotations", annotations, force=options.force_common_annotations)
    _append(kustomization, "patches", options.patches)
    present = parse(kustomization.get("components") or [], list[str], "components")
    _append(kustomization, "components", [name for name in options.components if name not in present])


def _image(text: str) -> JSONObject:
    """Parse ``[OLD=]NAME[:TAG][@DIGEST]``."""
    match = _IMAGE.fullmatch(text)
    assert match is not None, "every part is optional"
    image = {field: value for field, value in match.groupdict().items() if value}
    if "name" not in image:
        image["name"] = image.pop("newName", "")
    return image


def _set_by_name(kustomization: JSONObject, field: str, entries: list[JSONObject]) -> None:
    """Replace the entries with these names. A ``*`` keeps the former value."""
    if not entries:
        return
    by_name = {str(one.get("name")): one for one in parse(kustomization.get(field) or [], list[JSONObject], field)}
    for entry in entries:
        former = by_name.get(entry["name"], {})
        by_name[entry["name"]] = {key: former.get(key, "") if value == "*" else value for key, value in entry.items()}
    kustomization[field] = [by_name[name] for name in sorted(by_name)]


def _add_pairs(kustomization: JSONObject, field: str, pairs: dict[str, str], *, force: bool) -> None:
    if not pairs:
        return
    present = parse(kustomization.get(field) or {}, JSONObject, field)
    if not force and (repeated := present.keys() & pairs.keys()):
        raise RenderError(f"{field}: {min(repeated)} is already in the kustomization")
    kustomization[field] = present | pairs


def _append(kustomization: JSONObject, field: str, entries: list[JSONObject] | list[str]) -> None:
    if entries:
        kustomization[field] = [*parse(kustomization.get(field) or [], list[object], field), *entries]
