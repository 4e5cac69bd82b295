"""The generated types at run time. tests/integration/test_client_type_checkers.py has what type checkers see."""

import ast
import importlib
import re
import subprocess
import sys
from typing import Any, TypedDict, cast, get_args, get_type_hints

import pytest

from sextant._shared.kube.client import resources, types
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.cache.informer import DeletedFinalStateUnknown, EventHandler, SharedInformer
from sextant._shared.kube.client.cache.lister import Lister
from sextant._shared.kube.client.controller.reconciliation import Context
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.types import PODS, ObjectList, Pod, PodInput
from sextant._shared.kube.client.watch import Watch, WatchEvent
from tests.support.clusters import CHECKOUT


@pytest.fixture
def generator(monkeypatch):
    monkeypatch.syspath_prepend(CHECKOUT / "scripts/generate")
    return importlib.import_module("build_object_types")


def test_the_committed_types_are_current(generator):
    stale = [path.name for path, text in generator.generated_files().items() if path.read_bytes() != text.encode()]
    assert stale == [], "run scripts/generate/build_object_types.py"


def test_python_has_every_name_of_the_stub():
    stub = ast.parse((CHECKOUT / "src/sextant/_shared/kube/client/types/__init__.pyi").read_bytes())
    classes = {node.name for node in stub.body if isinstance(node, ast.ClassDef)}
    aliases = {node.targets[0].id for node in stub.body if isinstance(node, ast.Assign)}
    classes |= {name for name in aliases if not name.startswith("_")}
    constants = {node.target.id for node in stub.body if isinstance(node, ast.AnnAssign)}
    assert {*classes, *constants, "ObjectList"} == set(types.__all__)
    assert {get_args(getattr(types, name))[0] for name in classes} == {dict}


def test_a_typed_constant_equals_the_untyped_one(client):
    untyped = {name: value for name, value in vars(resources).items() if isinstance(value, ResourceType)}
    del untyped["SCHEDULERPROFILES"]  # not a kind of Kubernetes
    assert {name: getattr(types, name) for name in untyped} == untyped
    factory = InformerFactory(client)
    assert factory.informer(PODS) is factory.informer(resources.PODS)


def test_the_types_make_plain_dicts_and_resolve_in_annotations():
    def handler(pod: Pod | DeletedFinalStateUnknown[Pod], ctx: Context[Pod]) -> ObjectList[Pod]: ...

    pod = cast("Pod", PodInput(metadata={"name": "web"}))
    assert (type(pod), pod) == (dict, {"metadata": {"name": "web"}})
    assert get_type_hints(handler) == {
        "pod": dict | DeletedFinalStateUnknown[dict],
        "ctx": Context[dict],
        "return": dict[dict],
    }


def test_a_class_with_type_arguments_makes_ordinary_instances():
    class Site(TypedDict):
        spec: dict

    names = ("example.com", "v1", "sites", "Site")
    assert ResourceType[Site](*names) == ResourceType[Site, Site](*names) == ResourceType(*names)
    assert EventHandler[Pod](on_add=print).on_add is print
    assert WatchEvent[Pod]("ADDED", {}) == ("ADDED", {})


@pytest.mark.parametrize("base", [DeletedFinalStateUnknown, EventHandler, Lister, ResourceType, SharedInformer, Watch])
def test_a_class_keeps_its_type_argument(base):
    assert get_args(base[Pod])[0] is Pod


def test_a_watch_event_is_a_plain_named_tuple():
    assert WatchEvent.__bases__ == (tuple,)
    assert get_type_hints(WatchEvent) == {"type": str, "object": dict[str, Any]}


def test_the_generators_tables_name_existing_fields(generator):
    for table in (generator.SET_BY_SERVER, generator.NULL_WHEN_EMPTY):
        for schema, names in table.items():
            assert names <= generator.schemas.published(schema)["properties"].keys(), schema


def test_only_programs_that_name_the_types_load_them():
    program = (
        "import sys, sextant.client.controller; assert 'sextant._shared.kube.client.types' not in sys.modules; "
        "before = set(sys.modules); import sextant._shared.kube.client.types; print(*sorted(set(sys.modules) - before))"
    )
    loaded = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert loaded == ["sextant._shared.kube.client.types", "sextant._shared.kube.client.types.index"]


TEMPLATE = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "a", "image": "a"}]}}
WORKLOAD = {"selector": {"matchLabels": {"a": "b"}}, "template": TEMPLATE}
MODES = {"accessModes": ["ReadWriteOnce"]}
CLAIM = {**MODES, "resources": {"requests": {"storage": "1"}}}
SMALLEST_SPECS = {
    "DAEMONSETS": WORKLOAD,
    "DEPLOYMENTS": WORKLOAD,
    "NAMESPACES": None,
    "NODES": None,
    "PERSISTENTVOLUMECLAIMS": CLAIM,
    "PERSISTENTVOLUMES": {**MODES, "capacity": {"storage": "1"}, "hostPath": {"path": "/a"}},
    "PODS": TEMPLATE["spec"],
    "REPLICASETS": WORKLOAD,
    "SECRETS": None,
    "SERVICES": {"ports": [{"port": 80}]},
    "STATEFULSETS": {**WORKLOAD, "volumeClaimTemplates": [{"metadata": {"name": "a"}, "spec": CLAIM}]},
}


def declared_fields():
    """Return the annotation of each field in the stub, by class and field name."""
    stub = ast.parse((CHECKOUT / "src/sextant/_shared/kube/client/types/__init__.pyi").read_bytes())
    return {
        node.name: {field.target.id: ast.unparse(field.annotation) for field in node.body if hasattr(field, "target")}
        for node in stub.body
        if isinstance(node, ast.ClassDef)
    }


def missing_fields(declared, name, value):
    """Yield the required fields of the type ``name`` that an object lacks, at any depth."""
    for field, annotation in declared[name].items():
        inner = re.findall(r"\w+", annotation.replace(" | None", ""))[-1]
        if field not in value:
            if annotation.startswith("Required["):
                yield f"{name}.{field}"
        elif inner in declared and not re.search(r"(dict|Literal)\[", annotation):
            for part in value[field] if "list[" in annotation else [value[field]]:
                yield from missing_fields(declared, inner, part)


@pytest.mark.cluster(api_only=True)
def test_the_server_returns_every_required_field(cluster):
    declared = declared_fields()
    missing = []
    for constant, spec in SMALLEST_SPECS.items():
        resource = getattr(types, constant)
        body = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": {"name": "a"}}
        stored = cluster.call("POST", resource.path("default"), body | ({"spec": spec} if spec else {}))
        missing += missing_fields(declared, resource.kind, stored)
    assert missing == []
