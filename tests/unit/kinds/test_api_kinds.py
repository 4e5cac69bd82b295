"""The catalogue is what `kubectl api-resources` of a default 1.38 cluster lists."""

import re
import subprocess
import sys

import pytest

from sextant._shared.kube.kinds import schemas, traits
from sextant._shared.kube.kinds.kinds import catalog


def test_every_table_key_names_a_served_resource():
    served = {(r.group, r.plural) for r in catalog().resources()}
    tables = (
        traits.SHORT_NAMES,
        traits.CATEGORIES,
        traits.FIELD_SELECTORS,
        traits.ALLOW_CREATE_ON_UPDATE,
        traits.CONDITIONAL_UPDATE_ONLY,
        traits.CONNECT_SUBRESOURCES,
    )
    assert [key for table in tables for key in table if key not in served] == []


def test_group_order_covers_exactly_the_served_groups():
    assert [g.name for g in catalog().groups()] == list(traits.GROUP_ORDER)


def test_short_names_are_unique_within_a_group():
    names = [(r.group, s) for r in catalog().resources() if r.storage for s in r.short_names]
    assert len(names) == len(set(names))


@pytest.mark.parametrize(
    ("gvr", "subresources"),
    [
        (("apps", "v1", "deployments"), ["scale", "status"]),
        (("", "v1", "namespaces"), ["finalize", "status"]),
        (("", "v1", "serviceaccounts"), ["token"]),
        (("certificates.k8s.io", "v1", "certificatesigningrequests"), ["approval", "status"]),
        (
            ("", "v1", "pods"),
            [
                "attach",
                "binding",
                "ephemeralcontainers",
                "eviction",
                "exec",
                "log",
                "portforward",
                "proxy",
                "resize",
                "status",
            ],
        ),
    ],
)
def test_subresources(gvr, subresources):
    resource = catalog().by_gvr(*gvr)
    assert [sub.name for sub in resource.subresources] == subresources


def test_scale_and_eviction_live_in_their_own_groups():
    scale = catalog().by_gvr("apps", "v1", "deployments").subresource("scale")
    assert (scale.group, scale.version, scale.kind) == ("autoscaling", "v1", "Scale")
    eviction = catalog().by_gvr("", "v1", "pods").subresource("eviction")
    assert (eviction.group, eviction.version, eviction.verbs) == ("policy", "v1", ("create",))


def test_autoscaling_prefers_and_stores_v2():
    group = next(g for g in catalog().groups() if g.name == "autoscaling")
    assert group.versions == ("v2", "v1")
    v1 = catalog().by_gvr("autoscaling", "v1", "horizontalpodautoscalers")
    assert not v1.storage
    assert catalog().storage_of(v1).version == "v2"


def test_namespaces_have_no_deletecollection():
    assert "deletecollection" not in catalog().by_gvr("", "v1", "namespaces").verbs


def test_reviews_keep_nothing():
    assert not catalog().by_gvr("authorization.k8s.io", "v1", "subjectaccessreviews").persistent
    assert catalog().by_gvr("", "v1", "pods").persistent


def test_every_resource_and_list_has_a_schema():
    for resource in catalog().resources():
        assert schemas.definition(resource.schema)["type"] == "object"
        if "list" in resource.verbs:
            assert schemas.definition(resource.schema + "List")["properties"]["items"]["type"] == "array"


def test_no_definition_is_widened_to_null_and_every_reference_resolves():
    for name in schemas.names():
        text = str(schemas.published(name))
        assert "'null'" not in text
        assert schemas.references(name) == set(re.findall(r"'\$ref': '[^']*/([^'/]+)'", text)) <= set(schemas.names())


def test_definition_leaves_required_to_validation_and_published_keeps_it():
    name = "io.k8s.api.apps.v1.DeploymentSpec"
    assert "required" not in schemas.definition(name)
    assert schemas.published(name)["required"] == ["selector", "template"]
    json_schema = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaProps"
    assert schemas.definition(json_schema)["properties"]["required"]["type"] == "array"


def test_scalars_with_two_spellings():
    assert schemas.resolve("#/definitions/io.k8s.apimachinery.pkg.api.resource.Quantity") == {
        "type": "string",
        "format": "quantity",
    }
    assert schemas.resolve("io.k8s.apimachinery.pkg.util.intstr.IntOrString") == {"x-kubernetes-int-or-string": True}


def test_openapi_v3_has_texts_and_wraps_references():
    found = schemas.openapi_v3_definitions(["io.k8s.api.apps.v1.DeploymentSpec"])
    strategy = found["io.k8s.api.apps.v1.DeploymentSpec"]["properties"]["strategy"]
    assert strategy["allOf"] == [{"$ref": "#/components/schemas/io.k8s.api.apps.v1.DeploymentStrategy"}]
    assert strategy["description"]
    assert "io.k8s.api.core.v1.Container" in found
    assert "x-kubernetes-preserve-unknown-fields" not in str(found)


def test_openapi_v2_keeps_the_old_reference_spelling():
    found = schemas.openapi_v2_definitions(["io.k8s.api.core.v1.ServicePort"])
    assert found["io.k8s.api.core.v1.ServicePort"]["properties"]["targetPort"]["$ref"].startswith("#/definitions/")
    assert found["io.k8s.apimachinery.pkg.util.intstr.IntOrString"]["format"] == "int-or-string"


def test_loading_the_catalogue_decodes_no_schema():
    code = (
        "import sys; from sextant._shared.kube.kinds.kinds import catalog; catalog();"
        "sys.exit(1 if 'sextant._shared.kube.kinds.schemas' in sys.modules else 0)"
    )
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0


def test_enums_are_published_but_not_decoded_by():
    name = "io.k8s.api.core.v1.PersistentVolumeClaimSpec"
    for definitions in (schemas.openapi_v2_definitions([name]), schemas.openapi_v3_definitions([name])):
        properties = definitions[name]["properties"]
        assert properties["volumeMode"]["enum"] == ["Block", "Filesystem"]
        assert "ReadWriteOnce" in properties["accessModes"]["items"]["enum"]
    assert "enum" not in schemas.definition(name)["properties"]["volumeMode"]
