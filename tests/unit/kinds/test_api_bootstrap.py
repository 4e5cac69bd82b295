"""The default policy lets the right people do the right things."""

import pytest

from sextant._shared.kube.kinds import bootstrap, schemas
from sextant._shared.kube.kinds.kinds import catalog


def role(name):
    return next(r for r in bootstrap.cluster_roles() if r["metadata"]["name"] == name)


def allows(rules, verb, group, resource):
    return any(
        {verb, "*"} & set(rule["verbs"])
        and {group, "*"} & set(rule.get("apiGroups", ()))
        and {resource, "*"} & set(rule.get("resources", ()))
        for rule in rules
    )


def test_names_are_unique():
    for objects in (
        bootstrap.cluster_roles(),
        bootstrap.cluster_role_bindings(),
        bootstrap.roles(),
        bootstrap.role_bindings(),
    ):
        keys = [(o["metadata"].get("namespace"), o["metadata"]["name"]) for o in objects]
        assert len(keys) == len(set(keys))


def test_every_binding_refers_to_a_role_that_exists():
    cluster = {r["metadata"]["name"] for r in bootstrap.cluster_roles()}
    local = {(r["metadata"]["namespace"], r["metadata"]["name"]) for r in bootstrap.roles()}
    assert {b["roleRef"]["name"] for b in bootstrap.cluster_role_bindings()} <= cluster
    assert {(b["metadata"]["namespace"], b["roleRef"]["name"]) for b in bootstrap.role_bindings()} <= local


@pytest.mark.parametrize(
    ("name", "verb", "group", "resource", "allowed"),
    [
        ("cluster-admin", "delete", "anything", "whatever", True),
        ("view", "get", "", "pods", True),
        ("view", "get", "", "secrets", False),
        ("view", "create", "", "pods", False),
        ("edit", "create", "apps", "deployments", True),
        ("edit", "get", "apps", "deployments", True),  # from view
        ("edit", "create", "rbac.authorization.k8s.io", "roles", False),
        ("admin", "create", "rbac.authorization.k8s.io", "roles", True),
        ("admin", "create", "", "pods", True),  # from edit
        ("system:kube-scheduler", "create", "", "pods/binding", True),
        ("system:node", "patch", "", "pods/status", True),
        ("system:controller:deployment-controller", "create", "apps", "replicasets", True),
        ("system:controller:node-controller", "get", "coordination.k8s.io", "leases", True),
    ],
)
def test_who_may_do_what(name, verb, group, resource, allowed):
    assert allows(role(name)["rules"], verb, group, resource) is allowed


def test_aggregated_roles_name_what_they_select():
    selector = role("admin")["aggregationRule"]["clusterRoleSelectors"][0]["matchLabels"]
    assert selector == {"rbac.authorization.k8s.io/aggregate-to-admin": "true"}
    assert role("edit")["metadata"]["labels"]["rbac.authorization.k8s.io/aggregate-to-admin"] == "true"


def test_aggregation_picks_up_a_new_role():
    extra = {
        "metadata": {"name": "crontabs", "labels": {"rbac.authorization.k8s.io/aggregate-to-view": "true"}},
        "rules": [{"apiGroups": ["stable.example.com"], "resources": ["crontabs"], "verbs": ["get"]}],
    }
    rules = bootstrap.aggregate(role("view"), [*bootstrap.cluster_roles(), extra])
    assert allows(rules, "get", "stable.example.com", "crontabs")


def test_anonymous_sees_only_health_and_version():
    bound = [
        b["roleRef"]["name"]
        for b in bootstrap.cluster_role_bindings()
        if any(s["name"] == "system:unauthenticated" for s in b.get("subjects", ()))
    ]
    assert bound == ["system:public-info-viewer"]
    assert role("system:public-info-viewer")["rules"] == [
        {"nonResourceURLs": ["/healthz", "/livez", "/readyz", "/version", "/version/"], "verbs": ["get"]}
    ]


def test_calls_return_fresh_objects():
    bootstrap.cluster_roles()[0]["rules"].clear()
    assert role("admin")["rules"]


def test_objects_fit_their_schemas():
    served = {(r.group, r.version, r.kind): r for r in catalog().resources()}
    objects = [
        *bootstrap.namespaces(),
        *bootstrap.cluster_roles(),
        *bootstrap.role_bindings(),
        *bootstrap.priority_classes(),
        *bootstrap.flow_schemas(),
        *bootstrap.priority_level_configurations(),
    ]
    for obj in objects:
        group, _, version = obj["apiVersion"].rpartition("/")
        known = schemas.definition(served[group, version, obj["kind"]].schema)["properties"]
        assert set(obj) <= set(known)


def test_flow_schemas_use_levels_that_exist():
    levels = {level["metadata"]["name"] for level in bootstrap.priority_level_configurations()}
    for schema in bootstrap.flow_schemas():
        assert schema["spec"]["priorityLevelConfiguration"]["name"] in levels
    probes = next(s for s in bootstrap.flow_schemas() if s["metadata"]["name"] == "probes")
    assert probes["spec"]["rules"][0]["nonResourceRules"][0]["nonResourceURLs"] == ["/healthz", "/readyz", "/livez"]
