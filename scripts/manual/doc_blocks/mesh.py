"""The mesh's analysis codes, unsupported fields and Ingress annotations."""

import inspect
from collections import UserDict
from itertools import groupby

from doc_blocks import names, table
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.ingress_annotations import PREFIX, annotations_of
from sextant._systems.mesh.validation.messages import CODES
from sextant._systems.mesh.validation.unsupported import REFUSED, WITHOUT_EFFECT


def analysis_codes() -> str:
    return table(["Code", "Level", "Name"], sorted((code, level, name) for name, (code, level) in CODES.items()))


def unsupported_fields() -> str:
    kinds = sorted({*REFUSED, *WITHOUT_EFFECT})
    rows = [(kind, names(REFUSED.get(kind, ())), names(WITHOUT_EFFECT.get(kind, ()))) for kind in kinds]
    return table(["Kind", "Refused", "Without effect"], rows)


class _Lookups(UserDict[str, str]):
    """Annotations that gain an empty entry for each key that is looked up."""

    def get(self, key: str, _default: object = None) -> str:
        return self.data.setdefault(key, "")


def ingress_annotations() -> str:
    """List what the parser looks up on an Ingress that turns its optional features on."""
    annotations = _Lookups({f"{PREFIX}canary": "true", f"{PREFIX}auth-url": "http://auth.example/"})
    ingress = Config("Ingress", "default", "sample", {}, annotations=annotations)
    inspect.unwrap(annotations_of)(None, ingress)
    found = sorted(key.removeprefix(PREFIX) for key in annotations if key.startswith(PREFIX))
    families = groupby(found, lambda name: name.partition("-")[0])
    return "\n".join(f"- {names(family)}" for _, family in families)
