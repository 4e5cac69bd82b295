"""What they may do: rules, bindings, aggregation, escalation, nodes."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._systems.kubernetes.apiserver.authz.index import RoleIndex
from sextant._systems.kubernetes.apiserver.authz.node import NodeAuthorizer, NodeIndex, node_name
from sextant._systems.kubernetes.apiserver.authz.rbac import EscalationGuard, RBACAuthorizer, UnionAuthorizer
from sextant._systems.kubernetes.apiserver.authz.rules import Rule, parse, uncovered, url_matches
from sextant._systems.kubernetes.apiserver.objects.contract import WatchEvent
from sextant._systems.kubernetes.apiserver.request.authorization import Attributes
from sextant._systems.kubernetes.apiserver.request.user import UserInfo

ALICE = UserInfo("alice", groups=("dev", "system:authenticated"))
READ_PODS = {"apiGroups": [""], "resources": ["pods"], "verbs": ["get", "list"]}
JsonObject = dict[str, Any]


def ask(verb: str, resource: str, user: UserInfo = ALICE, **more: Any) -> Attributes:
    plural, _, subresource = resource.partition("/")
    return Attributes(user, verb, resource=plural, subresource=subresource, **more)


def role(name: str, *rules: JsonObject, namespace: str = "", **more: Any) -> JsonObject:
    metadata = {"name": name} | ({"namespace": namespace} if namespace else {}) | more.pop("metadata", {})
    return {"metadata": metadata, "rules": list(rules), **more}


def binding(name: str, kind: str, role_name: str, *subjects: JsonObject, namespace: str = "") -> JsonObject:
    metadata = {"name": name} | ({"namespace": namespace} if namespace else {})
    return {"metadata": metadata, "roleRef": {"kind": kind, "name": role_name}, "subjects": list(subjects)}


def user(name: str) -> JsonObject:
    return {"kind": "User", "name": name}


def index(
    cluster_roles: list[JsonObject] = (), roles: list[JsonObject] = (), bindings: list[JsonObject] = ()
) -> RoleIndex:
    made = RoleIndex()
    for obj in cluster_roles:
        made.observe_cluster_role(WatchEvent("ADDED", obj))
    for obj in roles:
        made.observe_role(WatchEvent("ADDED", obj))
    for obj in bindings:
        made.observe_binding(WatchEvent("ADDED", obj))
    return made


async def allowed(source: RoleIndex, attributes: Attributes) -> bool:
    return (await RBACAuthorizer(source).authorize(attributes)).allowed


@pytest.mark.parametrize(
    ("rule", "attributes", "expected"),
    [
        (READ_PODS, ask("get", "pods"), True),
        (READ_PODS, ask("delete", "pods"), False),
        (READ_PODS, ask("get", "pods/log"), False),
        (READ_PODS, ask("get", "pods", group="metrics.k8s.io"), False),
        ({"apiGroups": [""], "resources": ["pods/log"], "verbs": ["get"]}, ask("get", "pods/log"), True),
        ({"apiGroups": ["*"], "resources": ["*/scale"], "verbs": ["*"]}, ask("patch", "things/scale", group="x"), True),
        ({"apiGroups": ["*"], "resources": ["*/scale"], "verbs": ["*"]}, ask("patch", "things", group="x"), False),
        ({"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"]}, ask("get", "pods/exec"), True),
        (
            {"apiGroups": [""], "resources": ["secrets"], "resourceNames": ["a"], "verbs": ["*"]},
            ask("get", "secrets", name="a"),
            True,
        ),
        (
            {"apiGroups": [""], "resources": ["secrets"], "resourceNames": ["a"], "verbs": ["*"]},
            ask("get", "secrets", name="b"),
            False,
        ),
        # A list names no object, so a rule for names never allows it.
        (
            {"apiGroups": [""], "resources": ["secrets"], "resourceNames": ["a"], "verbs": ["*"]},
            ask("list", "secrets"),
            False,
        ),
        (
            {"nonResourceURLs": ["/healthz/*"], "verbs": ["get"]},
            Attributes(ALICE, "get", path="/healthz/ping", is_resource=False),
            True,
        ),
        (
            {"nonResourceURLs": ["/healthz"], "verbs": ["get"]},
            Attributes(ALICE, "get", path="/healthz/ping", is_resource=False),
            False,
        ),
        ({"nonResourceURLs": ["*"], "verbs": ["get"]}, ask("get", "pods"), False),
    ],
)
def test_one_rule(rule: JsonObject, attributes: Attributes, expected: bool):
    assert Rule.of(rule).allows(attributes) is expected


def test_only_a_final_star_is_a_wildcard():
    assert url_matches("/apis/*", "/apis/apps")
    assert not url_matches("/*/apps", "/apis/apps")
    assert not url_matches("/apis/*", "/apis")


async def test_a_cluster_binding_holds_everywhere_a_role_binding_in_its_namespace():
    source = index(
        cluster_roles=[role("reader", READ_PODS)],
        bindings=[binding("a", "ClusterRole", "reader", user("alice"), namespace="shop")],
    )
    assert await allowed(source, ask("get", "pods", namespace="shop"))
    assert not await allowed(source, ask("get", "pods", namespace="bank"))
    assert not await allowed(source, ask("list", "pods"))
    source.observe_binding(WatchEvent("ADDED", binding("b", "ClusterRole", "reader", {"kind": "Group", "name": "dev"})))
    assert await allowed(source, ask("get", "pods", namespace="bank"))
    assert await allowed(source, ask("list", "pods"))
    source.observe_binding(WatchEvent("DELETED", binding("b", "ClusterRole", "reader")))
    assert not await allowed(source, ask("list", "pods"))


async def test_service_accounts_are_users_of_their_namespace():
    account = UserInfo("system:serviceaccount:shop:web")
    source = index(
        roles=[role("r", READ_PODS, namespace="shop")],
        bindings=[binding("b", "Role", "r", {"kind": "ServiceAccount", "name": "web"}, namespace="shop")],
    )
    decision = await RBACAuthorizer(source).authorize(ask("get", "pods", account, namespace="shop"))
    assert (
        decision.reason == 'RBAC: allowed by RoleBinding "b/shop" of Role "r" to User "system:serviceaccount:shop:web"'
    )


async def test_a_missing_role_is_the_reason_given():
    source = index(bindings=[binding("b", "ClusterRole", "gone", user("alice"))])
    decision = await RBACAuthorizer(source).authorize(ask("get", "pods"))
    assert decision.reason == 'RBAC: clusterrole.rbac.authorization.k8s.io "gone" not found'


async def test_masters_may_do_everything():
    assert await allowed(index(), ask("delete", "nodes", UserInfo("root", groups=("system:masters",))))


async def test_aggregated_roles_follow_the_labels():
    admin = role("admin", aggregationRule={"clusterRoleSelectors": [{"matchLabels": {"to-admin": "true"}}]})
    source = index(cluster_roles=[admin], bindings=[binding("b", "ClusterRole", "admin", user("alice"))])
    assert not await allowed(source, ask("get", "pods"))
    source.observe_cluster_role(WatchEvent("ADDED", role("x", READ_PODS, metadata={"labels": {"to-admin": "true"}})))
    assert await allowed(source, ask("get", "pods"))
    assert source.aggregated_documents("admin") == [READ_PODS]
    source.observe_cluster_role(WatchEvent("MODIFIED", role("x", READ_PODS)))
    assert not await allowed(source, ask("get", "pods"))


VERBS = st.lists(st.sampled_from(["get", "list", "create", "*"]), max_size=3)
GROUPS = st.lists(st.sampled_from(["", "apps", "*"]), max_size=2)
RESOURCES = st.lists(st.sampled_from(["pods", "pods/log", "*/log", "deployments", "*"]), max_size=3)
NAMES = st.lists(st.sampled_from(["a", "b"]), max_size=2)
RULES = st.builds(
    lambda verbs, groups, resources, names: Rule.of(
        {"verbs": verbs, "apiGroups": groups, "resources": resources, "resourceNames": names}
    ),
    VERBS,
    GROUPS,
    RESOURCES,
    NAMES,
)


@pytest.mark.slow
@given(st.lists(RULES, max_size=4), st.lists(RULES, max_size=3))
def test_what_is_covered_allows_nothing_more(owned: list[Rule], wanted: list[Rule]):
    if uncovered(owned, wanted):
        return
    for verb in ("get", "list", "create", "delete"):
        for group in ("", "apps", "batch"):
            for resource in ("pods", "pods/log", "deployments", "nodes/log"):
                for name in ("", "a", "c"):
                    asked = ask(verb, resource, group=group, name=name)
                    if any(rule.allows(asked) for rule in wanted):
                        assert any(rule.allows(asked) for rule in owned)


@pytest.mark.slow
@given(st.lists(RULES, max_size=4))
def test_everybody_covers_what_they_have(rules: list[Rule]):
    assert uncovered(rules, rules) == []


def test_a_hostile_rule_is_refused_without_multiplying_it():
    many = [str(number) for number in range(1000)]
    with pytest.raises(ValueError, match="single permissions"):
        uncovered([], parse([{"verbs": many, "apiGroups": many, "resources": many}]))


def guard(*rules: JsonObject, **more: Any) -> EscalationGuard:
    source = index(
        cluster_roles=[role("mine", *rules), *more.get("cluster_roles", [])],
        bindings=[binding("b", "ClusterRole", "mine", user("alice"))],
    )
    return EscalationGuard(source, RBACAuthorizer(source))


async def test_nobody_grants_more_than_they_have():
    await guard(READ_PODS).check(ALICE, "clusterroles", role("new", READ_PODS), None)
    wanted = role("new", {"apiGroups": [""], "resources": ["pods"], "verbs": ["get", "delete"]})
    with pytest.raises(StatusError) as caught:
        await guard(READ_PODS).check(ALICE, "clusterroles", wanted, None)
    assert caught.value.code == 403
    assert caught.value.status["message"] == (
        'clusterroles.rbac.authorization.k8s.io "new" is forbidden: user "alice" (groups=["dev" '
        '"system:authenticated"]) '
        "is attempting to grant RBAC permissions not currently held:\n"
        '{APIGroups:[""], Resources:["pods"], Verbs:["delete"]}'
    )


async def test_the_verb_escalate_excuses_and_unchanged_rules_need_nothing():
    wanted = role("new", {"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"]})
    escalate = {"apiGroups": ["rbac.authorization.k8s.io"], "resources": ["clusterroles"], "verbs": ["escalate"]}
    await guard(escalate).check(ALICE, "clusterroles", wanted, None)
    await guard().check(ALICE, "clusterroles", wanted | {"metadata": {"name": "new", "labels": {}}}, wanted)


async def test_aggregation_is_for_those_who_have_everything():
    wanted = role("new", aggregationRule={"clusterRoleSelectors": [{}]})
    with pytest.raises(StatusError):
        await guard(READ_PODS).check(ALICE, "clusterroles", wanted, None)
    everything = [
        {"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"]},
        {"nonResourceURLs": ["*"], "verbs": ["*"]},
    ]
    await guard(*everything).check(ALICE, "clusterroles", wanted, None)


async def test_binding_needs_the_permissions_or_the_verb_bind():
    power = role("power", {"apiGroups": [""], "resources": ["secrets"], "verbs": ["*"]})
    wanted = binding("x", "ClusterRole", "power", user("bob"))
    with pytest.raises(StatusError, match="not currently held"):
        await guard(READ_PODS, cluster_roles=[power]).check(ALICE, "clusterrolebindings", wanted, None)
    bind = {
        "apiGroups": ["rbac.authorization.k8s.io"],
        "resources": ["clusterroles"],
        "resourceNames": ["power"],
        "verbs": ["bind"],
    }
    await guard(bind, cluster_roles=[power]).check(ALICE, "clusterrolebindings", wanted, None)
    with pytest.raises(StatusError, match='"power" not found'):
        await guard(READ_PODS).check(ALICE, "clusterrolebindings", wanted, None)


# ---------------------------------------------------------------------------------------------------------------- nodes
NODE = UserInfo("system:node:n1", groups=("system:nodes", "system:authenticated"))


def pod(name: str, node: str) -> JsonObject:
    return {
        "metadata": {"name": name, "namespace": "shop"},
        "spec": {
            "nodeName": node,
            "serviceAccountName": "web",
            "imagePullSecrets": [{"name": "pull"}],
            "containers": [
                {
                    "envFrom": [{"configMapRef": {"name": "env"}}],
                    "env": [{"name": "X", "valueFrom": {"secretKeyRef": {"name": "password", "key": "k"}}}],
                }
            ],
            "volumes": [
                {"name": "a", "secret": {"secretName": "tls"}},
                {"name": "b", "projected": {"sources": [{"configMap": {"name": "kube-root-ca.crt"}}]}},
                {"name": "c", "persistentVolumeClaim": {"claimName": "data"}},
            ],
        },
    }


async def node_allows(source: NodeIndex, *args: Any, **more: Any) -> bool:
    return (await NodeAuthorizer(source).authorize(ask(*args, NODE, **more))).allowed


@pytest.fixture
def nodes() -> NodeIndex:
    made = NodeIndex()
    made.observe_pod(WatchEvent("ADDED", pod("p1", "n1")))
    made.observe_pod(WatchEvent("ADDED", pod("p2", "n2")))
    for name, node in (("pv1", "n1"), ("pv2", "n2")):
        marks = {"volume.kubernetes.io/selected-node": node}
        made.observe_volume(WatchEvent("ADDED", {"metadata": {"name": name, "annotations": marks}}))
    return made


@pytest.mark.parametrize(
    ("verb", "resource", "more", "expected"),
    [
        ("get", "secrets", {"name": "tls"}, True),
        ("watch", "secrets", {"name": "password"}, True),
        ("get", "secrets", {"name": "pull"}, True),
        ("get", "configmaps", {"name": "env"}, True),
        ("list", "configmaps", {"name": "kube-root-ca.crt"}, True),
        ("get", "secrets", {"name": "other"}, False),
        ("list", "secrets", {}, False),
        ("update", "secrets", {"name": "tls"}, False),
        ("get", "secrets", {"name": "tls", "namespace": "bank"}, False),
        ("get", "persistentvolumeclaims", {"name": "data"}, True),
        ("get", "persistentvolumeclaims", {"name": "other"}, False),
        ("patch", "persistentvolumeclaims/status", {"name": "data"}, True),
        ("patch", "persistentvolumeclaims/status", {"name": "other"}, False),
        ("patch", "persistentvolumeclaims", {"name": "data"}, False),
        ("list", "persistentvolumes", {"namespace": ""}, True),
        ("delete", "persistentvolumes", {"name": "pv1", "namespace": ""}, True),
        ("delete", "persistentvolumes", {"name": "pv2", "namespace": ""}, False),
        ("delete", "persistentvolumes", {"name": "pv3", "namespace": ""}, False),
        ("patch", "persistentvolumes/status", {"name": "pv1", "namespace": ""}, True),
        ("patch", "persistentvolumes/status", {"name": "pv2", "namespace": ""}, False),
        ("patch", "persistentvolumes", {"name": "pv1", "namespace": ""}, False),
        ("update", "persistentvolumes", {"name": "pv1", "namespace": ""}, False),
        ("create", "serviceaccounts/token", {"name": "web"}, True),
        ("create", "serviceaccounts/token", {"name": "default"}, False),
        ("patch", "pods/status", {"name": "p1"}, True),
        ("patch", "pods/status", {"name": "p2"}, False),
        ("delete", "pods", {"name": "p1"}, True),
        ("delete", "pods", {"name": "p2"}, False),
        ("delete", "pods", {"name": "gone"}, True),
        ("update", "pods", {"name": "p1"}, False),
        ("patch", "nodes/status", {"name": "n1", "namespace": ""}, True),
        ("patch", "nodes/status", {"name": "n2", "namespace": ""}, False),
        ("delete", "nodes", {"name": "n1", "namespace": ""}, False),
        ("update", "leases", {"name": "n1", "group": "coordination.k8s.io", "namespace": "kube-node-lease"}, True),
        ("update", "leases", {"name": "n2", "group": "coordination.k8s.io", "namespace": "kube-node-lease"}, False),
        ("create", "events", {}, True),
        ("get", "pods/exec", {"name": "p1"}, False),
    ],
)
async def test_a_node_reads_and_writes_its_own(
    nodes: NodeIndex, verb: str, resource: str, more: dict[str, str], expected: bool
):
    assert await node_allows(nodes, verb, resource, **({"namespace": "shop"} | more)) is expected


async def test_a_pod_that_moves_on_takes_its_secrets_along(nodes: NodeIndex):
    nodes.observe_pod(WatchEvent("MODIFIED", pod("p1", "n1"), pod("p1", "n1")))
    nodes.observe_pod(WatchEvent("DELETED", pod("p1", "n1")))
    assert not await node_allows(nodes, "get", "secrets", namespace="shop", name="tls")


def test_only_members_of_the_group_are_nodes():
    assert node_name(NODE.groups, NODE.name) == "n1"
    assert node_name(("system:authenticated",), "system:node:n1") == ""


async def test_the_first_authorizer_that_allows_decides(nodes: NodeIndex):
    source = index(bindings=[binding("b", "ClusterRole", "gone", user("system:node:n1"))])
    union = UnionAuthorizer([NodeAuthorizer(nodes), RBACAuthorizer(source)])
    assert (await union.authorize(ask("get", "secrets", NODE, namespace="shop", name="tls"))).allowed
    refusal = await union.authorize(ask("get", "secrets", NODE, namespace="shop", name="x"))
    assert not refusal.allowed
    assert refusal.reason == (
        "node: no relationship found between node 'n1' and this object, "
        'rbac: RBAC: clusterrole.rbac.authorization.k8s.io "gone" not found'
    )
