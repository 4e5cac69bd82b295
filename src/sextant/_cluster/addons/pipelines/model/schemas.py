"""Builders of the OpenAPI schemas and CRDs of the kinds that the pipelines controller defines."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.resources import ResourceType

MANAGED_BY, MANAGER = "app.kubernetes.io/managed-by", "sextant-pipelines"
TEXT: JSONObject = {"type": "string"}
ANY: JSONObject = {"x-kubernetes-preserve-unknown-fields": True}
OPEN = {"type": "object", **ANY}


def object_of(texts: str = "", /, **fields: JSONObject) -> JSONObject:
    """Return an object schema.

    ``texts`` lists string fields, separated by spaces; ``name!`` marks any field required.
    """
    required = [name[:-1] for name in texts.split() if name.endswith("!")]
    properties = dict.fromkeys(texts.replace("!", "").split(), TEXT) | fields
    return {"type": "object", "properties": properties} | ({"required": required} if required else {})


def list_of(items: JSONObject) -> JSONObject:
    return {"type": "array", "items": items, "maxItems": 1024}


def named(texts: str = "", /, **fields: JSONObject) -> JSONObject:
    """Return the schema of a list of objects that each have a name."""
    return list_of(object_of(f"name! {texts}", **fields))


def one_of(*values: str) -> JSONObject:
    return TEXT | {"enum": list(values)}


def custom_resource_definition(
    resource: ResourceType, specs: dict[str, JSONObject], names: JSONObject, columns: list[JSONObject]
) -> JSONObject:
    """Return the CRD of ``resource``, which serves one version for each of the schemas ``specs``.

    ``names`` holds categories and short names. A kind with printer ``columns`` also has the status subresource.
    """
    versions = [
        {
            "name": name,
            "served": True,
            "storage": name == resource.version,
            "schema": {"openAPIV3Schema": object_of("spec!", spec=spec, status=OPEN)},
            **({"subresources": {"status": {}}, "additionalPrinterColumns": columns} if columns else {}),
        }
        for name, spec in specs.items()
    ]
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": resource.group_resource, "labels": {MANAGED_BY: MANAGER}},
        "spec": {
            "group": resource.group,
            "scope": "Namespaced" if resource.namespaced else "Cluster",
            "names": {"kind": resource.kind, "plural": resource.plural, **names},
            "versions": versions,
        },
    }
