"""The diffs of the change history: what they name, and what they never hold."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.kube.kinds.changes import Change, diff_lines
from sextant._shared.kube.kinds.workloads.diff import MAX_FIELDS, diff

HIDDEN = "hunter2"


def obj(kind="Thing", metadata=None, **content):
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": "a", **(metadata or {})}, **content}


def lines(old, new, **options):
    fields, is_truncated = diff(old, new, **options)
    return list(diff_lines(Change("", "", "update", "", "", "", fields=tuple(fields), truncated=is_truncated)))


def env(**values):
    return obj(env=[{"name": name, "value": value} for name, value in values.items()])


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (env(A="x", B="y"), env(C="1", A="x", B="z"), ["~ env[B].value: y -> z", '+ env[C].value: "1"']),
        (env(A="x", B="y"), env(B="y", A="x"), ['~ env: ["A","B"] -> ["B","A"]']),
        (obj(ports=[{"port": 80}]), obj(ports=[{"port": 81}]), ["~ ports[0].port: 80 -> 81"]),
        (obj(volumes=[{"name": "v", "emptyDir": {}}]), obj(), ["- volumes[v].emptyDir: {}"]),
        (obj(data={"a.b": "x"}), obj(data={"a.b": "x\r"}), ['~ data["a.b"]: x -> "x\\r"']),
        (obj(secretName="a"), obj(secretName="b"), ["~ secretName: a -> b"]),
        (obj(status={"a": 1}), obj(metadata={"generation": 2, "managedFields": [{}]}, status={"a": 2}), []),
        (obj(f="a\nb\nc\nd\ne"), obj(f="a\nb\nC\nd\ne"), ["~ f:", "      b", "-     c", "+     C", "      d"]),
    ],
)
def test_a_diff_names_the_changed_fields(old, new, expected):
    assert lines(old, new) == expected


@pytest.mark.parametrize(
    "new",
    [
        obj("Secret", data={"a": HIDDEN}),
        obj("Secret", {"annotations": {"copy": HIDDEN}}),
        obj("ConfigMap", {"labels": {"owner": "helm"}}, data={"release": HIDDEN}),
        obj("ConfigMap", binaryData={"a": HIDDEN}),
        obj(metadata={"annotations": {"kubectl.kubernetes.io/last-applied-configuration": HIDDEN, "a": "b"}}),
        obj(spec={"manifests": [{"kind": "Secret", "stringData": {"a": HIDDEN}}]}),
        obj(spec={"adminPassword": HIDDEN}),
        obj("ConfigMap", data={"tls.key": HIDDEN}),
        obj(args=["--password", HIDDEN, f"--api-key={HIDDEN}"]),
        obj(data={"app.yaml": f"user: a\npassword: {HIDDEN}\n"}),
        obj(data={"tls": f"-----BEGIN PRIVATE KEY-----\n{HIDDEN}\n"}),
        env(DB_PASSWORD=HIDDEN, SECRET_KEY_BASE=HIDDEN, URL=f"postgres://app:{HIDDEN}@db/shop"),
    ],
)
def test_secret_values_are_in_no_diff(new):
    for pair in ((None, new), (new, None), (obj(new["kind"]), new)):
        assert (text := "\n".join(lines(*pair)))
        assert HIDDEN not in text


def test_a_number_is_concealed_by_its_name_but_a_switch_is_not():
    fields, _ = diff(None, obj(password=123456, token=1.5, automountServiceAccountToken=False))
    assert [field.concealed for field in fields] == [True, True, False]


@pytest.mark.parametrize("head", ["  password: |", "- password: >-", '  "apiKey":', "  tls.key: |\r", "  token: 'a"])
def test_the_lines_under_a_secret_name_are_concealed(head):
    old, new = (f"db:\n{head}\n    a\n\n    pwd: b\n    {HIDDEN}\n    {HIDDEN}{end}\n  user: ann\n" for end in "xy")
    for pair in ((None, obj(f=new)), (obj(f=old), obj(f=new)), (obj(f=1), obj(f=new)), (None, obj(args=[new]))):
        text = "\n".join(lines(*pair))
        assert HIDDEN not in text
        assert "user: ann" in text


@pytest.mark.slow
def test_a_large_object_gives_a_small_record():
    many = obj(data={f"key{number}": "x" for number in range(5000)})
    fields, is_truncated = diff(None, many)
    assert (len(fields), is_truncated) == (MAX_FIELDS, True)
    old, new = (obj(data={str(key): f"{letter} line\n" * 20_000 for key in range(3)}) for letter in "ab")
    assert len(msgspec.json.encode(diff(old, new))) < 4000


VALUES = st.recursive(
    st.none() | st.booleans() | st.integers(2, 4) | st.sampled_from(["", HIDDEN, f"a\n{HIDDEN}"]),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(["a", "value", "b.c"]), inner),
    max_leaves=8,
)


@pytest.mark.slow
@given(VALUES, VALUES)
def test_any_difference_is_found_and_can_be_concealed(old, new):
    assert bool(lines(obj(spec=old), obj(spec=new))) == (old != new)
    assert HIDDEN not in str(diff(obj(spec=old), obj(spec=new), conceal=True))


def pod_with(**container):
    return obj("Pod", spec={"containers": [{"name": "a", **container}]})


def test_lists_without_distinct_names_are_matched_by_their_merge_keys():
    first, second = ({"name": "data", "mountPath": f"/{name}", "subPath": name} for name in "ab")
    assert lines(pod_with(volumeMounts=[first, second]), pod_with(volumeMounts=[second | {"subPath": "c"}, first])) == [
        "~ spec.containers[a].volumeMounts[mountPath=/b].subPath: b -> c",
        '~ spec.containers[a].volumeMounts: ["mountPath=/a","mountPath=/b"] -> ["mountPath=/b","mountPath=/a"]',
    ]
    udp, tcp = ({"containerPort": 53, "protocol": protocol} for protocol in ("UDP", "TCP"))
    assert lines(pod_with(ports=[udp, tcp]), pod_with(ports=[tcp])) == [
        "- spec.containers[a].ports[containerPort=53,protocol=UDP].containerPort: 53",
        "- spec.containers[a].ports[containerPort=53,protocol=UDP].protocol: UDP",
    ]


def test_items_that_keep_their_places_keep_their_released_paths():
    http, https = ({"containerPort": port} for port in (80, 443))
    assert lines(pod_with(ports=[http, https]), pod_with(ports=[http, {"containerPort": 8443}])) == [
        "~ spec.containers[a].ports[1].containerPort: 443 -> 8443"
    ]
    assert lines(pod_with(ports=[http]), pod_with(ports=[http, https])) == [
        "+ spec.containers[a].ports[1].containerPort: 443"
    ]
    assert lines(pod_with(ports=[http, https]), pod_with(ports=[http | {"hostPort": 81}])) == [
        "+ spec.containers[a].ports[0].hostPort: 81",
        "- spec.containers[a].ports[1].containerPort: 443",
    ]


def test_a_repeated_variable_is_told_apart_and_stays_concealed():
    variables = [{"name": "DB_PASSWORD", "value": value} for value in ("a", HIDDEN)]
    assert "+ spec.containers[a].env[name=DB_PASSWORD#2].value (value not recorded)" in lines(
        pod_with(env=[{"name": "MODE"}, variables[0]]), pod_with(env=variables)
    )


def test_a_secret_stays_concealed_when_another_variable_takes_its_place():
    repeated = [{"name": "MODE"}] * 2
    secret, plain = {"name": "DB_PASSWORD", "value": HIDDEN}, {"name": "COLOUR", "value": "red"}
    assert HIDDEN not in str(diff(pod_with(env=[*repeated, secret]), pod_with(env=[*repeated, plain])))


@pytest.mark.parametrize(
    ("key", "conceal", "label"), [("host", False, "host=b"), ("host", True, 0), ("token", False, 0)]
)
def test_a_custom_resources_merge_keys_are_used_unless_they_are_secret(key, conceal, label):
    openapi = {"properties": {"peers": {"x-kubernetes-list-map-keys": [key], "items": {}}}}
    old, new = obj(peers=[{key: "a"}]), obj(peers=[{key: "b"}, {key: "a"}])
    assert diff(old, new, conceal=conceal, openapi=openapi)[0][-1].path == f"peers[{label}].{key}"
