"""Applications of many documents and large definitions, in the shapes that public ones have."""

import json

import pytest

from tests.support.clusters import Kubectl, needs_kubectl, until

pytestmark = [pytest.mark.long, *needs_kubectl, pytest.mark.xdist_group("api-cluster")]

APPLICATION = """
# three tiers, as a tutorial has them
apiVersion: v1
kind: Service
metadata: {name: store, labels: {app: shop, tier: store}}
spec: {clusterIP: None, ports: [{port: 3306}], selector: {app: shop, tier: store}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: store-data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 20Gi}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: cache}
spec:
  serviceName: cache
  replicas: 2
  selector: {matchLabels: {app: shop, tier: cache}}
  template:
    metadata: {labels: {app: shop, tier: cache}}
    spec: {containers: [{name: c, image: "redis:7", ports: [{containerPort: 6379}]}]}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---

---
apiVersion: apps/v1
kind: Deployment
metadata: {name: store}
spec:
  selector: {matchLabels: {app: shop, tier: store}}
  strategy: {type: Recreate}
  template:
    metadata: {labels: {app: shop, tier: store}}
    spec:
      containers:
      - name: sql
        image: mysql:8
        env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: pass, key: p}}}, {name: MODE, value: "yes"}]
        resources: {requests: {cpu: 100m, memory: 100M}, limits: {cpu: "1"}}
        livenessProbe: {tcpSocket: {port: 3306}, initialDelaySeconds: 5}
        volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: store-data}}]
---
apiVersion: v1
kind: Service
metadata: {name: front}
spec: {type: LoadBalancer, ports: [{name: http, port: 80, targetPort: 8080}], selector: {app: shop, tier: front}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent}
spec:
  selector: {matchLabels: {app: agent}}
  template:
    metadata: {labels: {app: agent}}
    spec:
      hostNetwork: true
      tolerations: [{operator: Exists}]
      containers: [{name: a, image: agent, securityContext: {capabilities: {drop: [ALL]}, readOnlyRootFilesystem: true}}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: closed}
spec: {podSelector: {}, policyTypes: [Ingress], ingress: [{from: [{podSelector: {matchLabels: {tier: front}}}]}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: shop}
rules: [{apiGroups: [""], resources: [pods, pods/log], verbs: [get, list, watch]}]
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: shop}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: shop}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: shop}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: Group, name: devs}]
"""  # noqa: E501


@pytest.mark.parametrize("flags", [[], ["--server-side"]], ids=["client-side", "server-side"])
def test_an_application_applies_settles_and_round_trips(kubectl: Kubectl, flags: list[str]) -> None:
    manifest = APPLICATION
    assert len(kubectl.apply(manifest, *flags).splitlines()) == 10
    again = kubectl.apply(manifest, *flags)
    assert len(again.splitlines()) == 10
    # the claims of a stateful set are one list, which the server completes: a client-side apply differs for ever
    assert flags or again.count(" unchanged\n") == 9, again
    # a status that is written meanwhile would be a difference, or a conflict
    kubectl.ok("wait --for=jsonpath={.status.updatedReplicas}=1 deployment/store statefulset/cache")
    kubectl.ok("wait --for=jsonpath={.status.observedGeneration}=1 daemonset/agent")
    difference = kubectl("diff -f -", *flags, stdin=manifest)
    assert (difference.code, difference.out) == (0, "")
    exported = json.loads(kubectl.ok("get deployment,service,statefulset,daemonset,networkpolicy -o json"))
    for item in exported["items"]:
        item.pop("status", None)
    assert (
        kubectl.ok("replace -f - --dry-run=server", stdin=json.dumps(exported)).count("replaced (server dry run)") == 6
    )


def field_of_every_kind(depth: int) -> dict:
    """A schema with each construct that public definitions use, nested."""
    properties: dict = {
        "text": {"type": "string", "minLength": 1, "maxLength": 63, "pattern": "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"},
        "number": {"type": "integer", "format": "int32", "minimum": 0, "maximum": 65535, "default": 7},
        "share": {"type": "number", "multipleOf": 0.5},
        "amount": {"anyOf": [{"type": "integer"}, {"type": "string"}], "x-kubernetes-int-or-string": True},
        "mode": {"type": "string", "enum": ["One", "Two"], "default": "One"},
        "when": {"type": "string", "format": "date-time"},
        "maybe": {"type": "boolean", "nullable": True},
        "raw": {"type": "object", "x-kubernetes-preserve-unknown-fields": True},
        "labels": {"type": "object", "additionalProperties": {"type": "string"}},
        "names": {"type": "array", "items": {"type": "string"}, "x-kubernetes-list-type": "set"},
        "ports": {
            "type": "array",
            "x-kubernetes-list-type": "map",
            "x-kubernetes-list-map-keys": ["port", "protocol"],
            "items": {
                "type": "object",
                "required": ["port"],
                "properties": {
                    "port": {"type": "integer"},
                    "protocol": {"type": "string", "default": "TCP"},
                    "note": {"type": "string"},
                },
            },
        },
        "selector": {
            "type": "object",
            "x-kubernetes-map-type": "atomic",
            "properties": {"matchLabels": {"type": "object", "additionalProperties": {"type": "string"}}},
        },
        "either": {
            "type": "object",
            "properties": {"a": {"type": "string"}, "b": {"type": "string"}},
            "oneOf": [{"required": ["a"]}, {"required": ["b"]}],
        },
    }
    if depth:
        properties |= {f"part{n}": field_of_every_kind(depth - 1) for n in range(4)}
    return {"type": "object", "description": "words " * 40, "properties": properties}


@pytest.fixture
def large(kubectl: Kubectl):
    """A definition of about 1 MB, with two versions."""
    group = f"{kubectl.namespace}.example.com"
    schema = {"type": "object", "properties": {"spec": field_of_every_kind(4), "status": {"type": "object"}}}
    versions = [
        {"name": name, "served": True, "storage": name == "v1", "schema": {"openAPIV3Schema": schema}}
        | {"subresources": {"status": {}}}
        for name in ("v1", "v1beta1")
    ]
    names = {"plural": "engines", "singular": "engine", "kind": "Engine", "listKind": "EngineList"}
    definition = {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"engines.{group}"},
        "spec": {"group": group, "scope": "Namespaced", "names": names, "versions": versions},
    }
    document = json.dumps(definition)
    assert 500_000 < len(document) < 1_500_000
    kubectl.ok("apply --server-side -f -", stdin=document)
    kubectl.ok("apply --server-side -f -", stdin=document)
    kubectl.ok(f"wait --for=condition=Established crd/engines.{group} --timeout=60s")
    yield f"engines.{group}"
    kubectl.ok(f"delete crd engines.{group} --timeout=20s")


def engine(kind: str, spec: str, version: str = "v1") -> str:
    return f"apiVersion: {kind.partition('.')[2]}/{version}\nkind: Engine\nmetadata: {{name: e}}\nspec: {spec}\n"


def test_a_large_definition_serves_both_versions(kubectl: Kubectl, large: str) -> None:
    kubectl.ok(
        "create -f -",
        stdin=engine(large, "{amount: 5, part0: {part1: {ports: [{port: 80}]}}, raw: {any: [1, {x: null}]}}"),
    )
    spec = kubectl.get(f"{large} e")["spec"]
    assert (spec["number"], spec["mode"]) == (7, "One")
    assert spec["part0"]["part1"]["ports"] == [{"port": 80, "protocol": "TCP"}]
    assert spec["raw"] == {"any": [1, {"x": None}]}
    plural, _, group = large.partition(".")
    assert kubectl.path(f"{plural}.v1beta1.{group} e", "{.apiVersion}") == f"{group}/v1beta1"
    found = until(
        lambda: kubectl(f"explain engine.spec.part3.part0 --api-version={group}/v1beta1").out, what="its OpenAPI"
    )
    assert "part0\t<Object>" in found


def test_a_large_definition_validates(kubectl: Kubectl, large: str) -> None:
    said = kubectl.fails(
        "create -f -", stdin=engine(large, "{text: NOT, number: 70000, mode: Three, share: 0.3, names: [a, a]}")
    )
    for text in (
        'spec.text: Invalid value: "NOT": spec.text in body should match',
        "spec.number: Invalid value: 70000: spec.number in body should be less than or equal to 65535",
        'spec.mode: Unsupported value: "Three": supported values: "One", "Two"',
        "spec.share: Invalid value: 0.3: spec.share in body should be a multiple of 0.5",
        'spec.names[1]: Duplicate value: "a"',
    ):
        assert text in said
    said = kubectl.fails("create -f -", stdin=engine(large, "{either: {a: x, b: y}, ports: [{port: 1}, {port: 1}]}"))
    assert "spec.either" in said
    assert 'spec.ports[1]: Duplicate value: {"port":1,"protocol":"TCP"}' in said


def test_managers_share_the_lists_of_a_custom_resource(kubectl: Kubectl, large: str) -> None:
    kubectl.apply(engine(large, "{ports: [{port: 80, note: one}]}"), "--server-side", "--field-manager=one")
    kubectl.apply(engine(large, "{ports: [{port: 81, note: two}]}"), "--server-side", "--field-manager=two")
    assert kubectl.path(f"{large} e", "{.spec.ports[*].port}") == "80 81"
    said = kubectl.fails(
        "apply --server-side --field-manager=two -f -", stdin=engine(large, "{ports: [{port: 80, note: two}]}")
    )
    assert '.spec.ports[port=80,protocol="TCP"].note' in said
    kubectl.apply(engine(large, "{}"), "--server-side", "--field-manager=one")
    assert kubectl.path(f"{large} e", "{.spec.ports[*].port}") == "81"
