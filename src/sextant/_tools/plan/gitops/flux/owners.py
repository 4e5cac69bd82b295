"""What Kustomizations and HelmReleases do alike: labels, dependencies, inventories and overlays."""

from collections.abc import Callable, Mapping

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.gitops.flux.specs import Overlay, OwnerSpec
from sextant._tools.plan.gitops.model import RenderError
from sextant._tools.plan.report import Unchecked
from sextant._tools.plan.tools import UnavailableError


def origin_labels(owner: ObjectRef) -> dict[str, str]:
    return {f"{owner.group}/name": owner.name, f"{owner.group}/namespace": owner.namespace}


def origin_of(live: JSONObject, group: str) -> str:
    """Return the key of the owner that an object's labels name, or ""."""
    labels = meta.labels(live)
    return f"{labels.get(f'{group}/namespace')}/{name}" if (name := labels.get(f"{group}/name")) else ""


def with_metadata(obj: JSONObject, **added: Mapping[str, str]) -> JSONObject:
    """Return an object with more ``labels`` and ``annotations``."""
    metadata = dict(obj["metadata"])
    for field, entries in added.items():
        own = metadata.get(field) or {}
        if not isinstance(own, dict):
            raise RenderError(f"the {field} of {obj['kind']} {meta.name(obj)} are not a map")
        if entries:
            metadata[field] = {**own, **entries}
    return obj | {"metadata": metadata}


def dependencies(owner: ObjectRef, spec: OwnerSpec) -> list[ObjectRef]:
    return [ObjectRef(owner.kind, one.namespace or owner.namespace, one.name, owner.group) for one in spec.depends_on]


def check_target(spec: OwnerSpec) -> None:
    if spec.kube_config is not None:
        raise UnavailableError("it deploys to another cluster")


def unchecked_settings(owner: ObjectRef, spec: OwnerSpec, others: Mapping[str, object]) -> list[Unchecked]:
    """Name those of the settings without effect on a rehearsal that are in use."""
    settings = {"serviceAccountName": spec.service_account_name, **others}
    return [
        Unchecked(f"spec.{name}", f"the objects were applied as without spec.{name}", owner)
        for name, value in settings.items()
        if value
    ]


def inventory(owner: JSONObject, field_manager: str) -> Callable[[JSONObject], bool]:
    """Return a test of whether an object with the owner's labels is really its own. Operators copy labels."""
    recorded = (owner.get("status") or {}).get("inventory")
    identifiers = {entry["id"] for entry in (recorded or {}).get("entries") or ()}

    def contains(live: JSONObject) -> bool:
        ref = ObjectRef.of(live)
        if recorded:
            return f"{ref.namespace}_{ref.name.replace(':', '__')}_{ref.group}_{ref.kind}" in identifiers
        return any(entry.get("manager") == field_manager for entry in live["metadata"].get("managedFields") or ())

    return contains


def extend(kustomization: JSONObject, field: str, entries: list[JSONObject] | list[str]) -> None:
    own = kustomization.get(field) or []
    if not isinstance(own, list):
        raise RenderError(f"{field} in kustomization.yaml is not a list")
    if entries:
        kustomization[field] = own + entries


def add_overlay(kustomization: JSONObject, overlay: Overlay) -> None:
    """Add patches after the kustomization's own. An image's settings are merged into those of the same name."""
    patches: list[JSONObject] = [
        {key: one[key] for key in ("patch", "target") if key in one} for one in overlay.patches
    ]
    merges = [orjson.dumps(one).decode() for one in overlay.patches_strategic_merge]
    operations = [one | {"patch": orjson.dumps(one.get("patch")).decode()} for one in overlay.patches_json6902]
    extend(kustomization, "patches", patches)
    extend(kustomization, "patchesStrategicMerge", merges)
    extend(kustomization, "patchesJson6902", operations)
    extend(kustomization, "images", [])
    for image in overlay.images:
        own = (one for one in kustomization.get("images") or () if isinstance(one, dict))
        same = next((one for one in own if one.get("name") == image.get("name")), None)
        if same is None:
            extend(kustomization, "images", [dict(image)])
            continue
        if image.get("newTag") or image.get("digest"):
            same |= {"newTag": "", "digest": ""}
        same |= {field: value for field, value in image.items() if value}
