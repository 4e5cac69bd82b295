"""Who may do what on a whole server: reviews, roles, tokens, impersonation, bootstrap."""

import pytest

pytestmark = pytest.mark.slow

RBAC = "/apis/rbac.authorization.k8s.io/v1"
AUTHORIZATION = "/apis/authorization.k8s.io/v1"
AUTHENTICATION = "/apis/authentication.k8s.io/v1"


def role(name, *rules):
    return {
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "ClusterRole",
        "metadata": {"name": name},
        "rules": list(rules),
    }


def binding(name, role_name, user):
    return {
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "ClusterRoleBinding",
        "metadata": {"name": name},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role_name},
        "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": user}],
    }


READ_PODS = {"apiGroups": [""], "resources": ["pods"], "verbs": ["get", "list"]}


def resource_question(verb, resource, namespace="default"):
    return {"resourceAttributes": {"verb": verb, "resource": resource, "namespace": namespace}}


async def may(api, user, verb, resource):
    spec = resource_question(verb, resource) | {"user": user}
    review = {"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": spec}
    answer = await api.post(f"{AUTHORIZATION}/subjectaccessreviews", review)
    assert answer.code == 201, answer.body
    return answer.body["status"]


async def test_a_binding_holds_as_soon_as_it_is_written(api, eventually):
    alice = api.as_user("alice")
    refused = await alice.get("/api/v1/namespaces/default/pods")
    assert (refused.code, refused.body["reason"]) == (403, "Forbidden")
    assert refused.body["message"] == (
        'pods is forbidden: User "alice" cannot list resource "pods" in API group "" in the namespace "default"'
    )
    assert (await api.post(f"{RBAC}/clusterroles", role("reader", READ_PODS))).code == 201
    assert (await api.post(f"{RBAC}/clusterrolebindings", binding("b", "reader", "alice"))).code == 201

    async def is_allowed() -> bool:
        return (await alice.get("/api/v1/namespaces/default/pods")).code == 200

    await eventually(is_allowed)
    assert await may(api, "alice", "list", "pods") == {
        "allowed": True,
        "reason": 'RBAC: allowed by ClusterRoleBinding "b" of ClusterRole "reader" to User "alice"',
    }
    assert await may(api, "alice", "list", "secrets") == {"allowed": False}


async def test_anonymous_users_see_health_and_version_only(api):
    nobody = api.as_user("")
    assert (await nobody.get("/readyz")).code == 200
    assert (await nobody.get("/version")).code == 200
    refused = await nobody.get("/api")
    assert refused.code == 403
    assert refused.body["message"] == 'forbidden: User "system:anonymous" cannot get path "/api"'
    unauthorized = await nobody.get("/api", authorization="Bearer nonsense")
    assert (unauthorized.code, unauthorized.body["message"], unauthorized.body["reason"]) == (
        401,
        "Unauthorized",
        "Unauthorized",
    )


async def test_reviews_about_oneself(api):
    alice = api.as_user("alice", "dev")
    me = await alice.post(
        f"{AUTHENTICATION}/selfsubjectreviews",
        {"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"},
    )
    assert me.code == 201
    assert me.body["status"] == {"userInfo": {"username": "alice", "groups": ["dev", "system:authenticated"]}}
    review = {"kind": "SelfSubjectAccessReview", "spec": resource_question("get", "pods")}
    asked = await alice.post(f"{AUTHORIZATION}/selfsubjectaccessreviews", review)
    assert asked.body["status"] == {"allowed": False}
    path = {"kind": "SelfSubjectAccessReview", "spec": {"nonResourceAttributes": {"verb": "get", "path": "/version"}}}
    assert (await alice.post(f"{AUTHORIZATION}/selfsubjectaccessreviews", path)).body["status"]["allowed"] is True
    rules = await alice.post(
        f"{AUTHORIZATION}/selfsubjectrulesreviews", {"kind": "SelfSubjectRulesReview", "spec": {"namespace": "default"}}
    )
    names = {name for rule in rules.body["status"]["resourceRules"] for name in rule["resources"]}
    assert {"selfsubjectaccessreviews", "selfsubjectreviews"} <= names
    assert "pods" not in names


@pytest.mark.parametrize(
    ("path", "review"),
    [
        ("authorization.k8s.io/v1/subjectaccessreviews", {"kind": "SubjectAccessReview", "spec": {"user": "a"}}),
        (
            ("authorization.k8s.io/v1/subjectaccessreviews"),
            {"kind": "SubjectAccessReview", "spec": resource_question("get", "x")},
        ),
        ("authorization.k8s.io/v1/selfsubjectrulesreviews", {"kind": "SelfSubjectRulesReview", "spec": {}}),
        (
            "authorization.k8s.io/v1/namespaces/default/localsubjectaccessreviews",
            {"kind": "LocalSubjectAccessReview", "spec": resource_question("get", "x", "other") | {"user": "a"}},
        ),
        ("authentication.k8s.io/v1/tokenreviews", {"kind": "TokenReview", "spec": {}}),
    ],
)
async def test_incomplete_questions_are_refused(api, path, review):
    assert (await api.post(f"/apis/{path}", review)).code == (422 if review["kind"].endswith("AccessReview") else 400)


async def test_reviews_can_only_be_created(api):
    assert (await api.get(f"{AUTHORIZATION}/subjectaccessreviews")).code == 405


async def test_nobody_grants_more_than_they_have(api, eventually):
    rules = [READ_PODS, {"apiGroups": ["rbac.authorization.k8s.io"], "resources": ["*"], "verbs": ["*"]}]
    rules[1]["verbs"] = ["create", "get"]
    await api.post(f"{RBAC}/clusterroles", role("granter", *rules))
    await api.post(f"{RBAC}/clusterrolebindings", binding("b", "granter", "alice"))
    alice = api.as_user("alice")

    async def can_grant_her_own() -> bool:
        return (await alice.post(f"{RBAC}/clusterroles", role("pods", READ_PODS))).code == 201

    await eventually(can_grant_her_own)
    refused = await alice.post(
        f"{RBAC}/clusterroles", role("secrets", {"apiGroups": [""], "resources": ["secrets"], "verbs": ["get"]})
    )
    assert refused.code == 403
    assert "is attempting to grant RBAC permissions not currently held" in refused.body["message"]
    assert (await alice.post(f"{RBAC}/clusterrolebindings", binding("x", "cluster-admin", "alice"))).code == 403
    assert (await alice.post(f"{RBAC}/clusterrolebindings", binding("x", "pods", "bob"))).code == 201


async def test_rules_of_labelled_roles_reach_the_aggregating_role(api, eventually):
    extra = role("widget-viewer", {"apiGroups": ["example.com"], "resources": ["widgets"], "verbs": ["get"]})
    extra["metadata"]["labels"] = {"rbac.authorization.k8s.io/aggregate-to-view": "true"}
    await api.post(f"{RBAC}/clusterroles", extra)

    async def all_three_show_it() -> bool:
        found = [(await api.get(f"{RBAC}/clusterroles/{name}")).body["rules"] for name in ("view", "edit", "admin")]
        return all(extra["rules"][0] in rules for rules in found)

    await eventually(all_three_show_it)


async def test_impersonation(api):
    headers = {"impersonate_user": "bob", "impersonate_group": "dev"}
    refused = await api.get("/api/v1/namespaces/default/pods", **headers)
    assert refused.code == 403
    assert 'User "bob" cannot list' in refused.body["message"]
    assert (await api.as_user("alice").get("/version", **headers)).code == 403


# --------------------------------------------------------------------------------------------------------------- tokens
async def account(api, name="builder"):
    path = "/api/v1/namespaces/default/serviceaccounts"
    assert (await api.post(path, {"metadata": {"name": name}})).code == 201
    return f"{path}/{name}"


async def test_tokens_of_service_accounts(api, eventually):
    path = await account(api)
    made = await api.post(f"{path}/token", {"kind": "TokenRequest", "spec": {"expirationSeconds": 600}})
    assert made.code == 201
    token = made.body["status"]["token"]
    bearer = {"authorization": f"Bearer {token}"}
    nobody = api.as_user("")
    me = await nobody.request("POST", f"{AUTHENTICATION}/selfsubjectreviews", {"kind": "SelfSubjectReview"}, **bearer)
    user = me.body["status"]["userInfo"]
    assert user["username"] == "system:serviceaccount:default:builder"
    assert "system:serviceaccounts:default" in user["groups"]
    review = await api.post(f"{AUTHENTICATION}/tokenreviews", {"kind": "TokenReview", "spec": {"token": token}})
    assert review.body["status"]["authenticated"] is True
    assert review.body["status"]["user"]["uid"] == user["uid"]
    foreign = {"kind": "TokenReview", "spec": {"token": token, "audiences": ["vault"]}}
    assert "authenticated" not in (await api.post(f"{AUTHENTICATION}/tokenreviews", foreign)).body["status"]
    await api.delete(path)
    assert (await nobody.get("/api", **bearer)).code == 401


@pytest.mark.parametrize(
    ("spec", "code", "text"),
    [
        ({"expirationSeconds": 60}, 422, "may not specify a duration less than 10 minutes"),
        ({"expirationSeconds": 2**33}, 422, "may not specify a duration larger than 2^32 seconds"),
        ({"boundObjectRef": {"kind": "ConfigMap", "name": "x"}}, 422, "Unsupported value"),
        ({"boundObjectRef": {"kind": "Pod"}}, 422, "Required value"),
        ({"boundObjectRef": {"kind": "Pod", "name": "gone"}}, 404, 'pods "gone" not found'),
    ],
)
async def test_bad_token_requests(api, spec, code, text):
    path = await account(api)
    refused = await api.post(f"{path}/token", {"kind": "TokenRequest", "spec": spec})
    assert refused.code == code
    assert text in refused.body["message"]


# ---------------------------------------------------------------------------------------------------------------- nodes
async def test_a_node_makes_itself_and_nobody_else(api):
    node = api.as_user("system:node:n1", "system:nodes")
    assert (await node.post("/api/v1/nodes", {"metadata": {"name": "n1"}})).code == 201
    other = await node.post("/api/v1/nodes", {"metadata": {"name": "n2"}})
    assert other.code == 403
    for code, keys in {
        403: ("node-restriction.kubernetes.io/zone", "node-role.kubernetes.io/control-plane", "k8s.io/role"),
        200: ("zone", "topology.kubernetes.io/zone", "feature.node.kubernetes.io/gpu", "notk8s.io/role"),
    }.items():
        for key in keys:
            assert (await node.merge("/api/v1/nodes/n1", {"metadata": {"labels": {key: ""}}})).code == code, key
    labelled = {"metadata": {"name": "n3", "labels": {"node-role.kubernetes.io/control-plane": ""}}}
    assert (await api.as_user("system:node:n3", "system:nodes").post("/api/v1/nodes", labelled)).code == 403
    metadata = {"name": "p", "annotations": {"kubernetes.io/config.mirror": "x"}}
    pod = {"metadata": metadata, "spec": {"nodeName": "n2", "containers": [{"name": "c", "image": "i"}]}}
    refused = await node.post("/api/v1/namespaces/default/pods", pod)
    assert refused.code == 403
    assert "can only create pods with spec.nodeName set to itself" in refused.body["message"]


# ------------------------------------------------------------------------------------------------------------ bootstrap
async def test_a_restart_writes_nothing_and_repairs_what_is_missing(start):
    api = await start()
    assert (await api.get("/readyz")).body == "ok"
    for name in ("default", "kube-system", "kube-public", "kube-node-lease"):
        assert (await api.get(f"/api/v1/namespaces/{name}")).code == 200
    service = (await api.get("/api/v1/namespaces/default/services/kubernetes")).body
    assert service["spec"]["clusterIP"] == "10.96.0.1"
    slices = await api.get("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes")
    assert slices.body["endpoints"][0]["addresses"] == ["192.0.2.1"]
    before = (await api.get("/api/v1/namespaces")).body["metadata"]["resourceVersion"]
    api = await start()
    assert (await api.get("/api/v1/namespaces")).body["metadata"]["resourceVersion"] == before
    path = f"{RBAC}/clusterroles/system:discovery"
    rules = (await api.get(path)).body["rules"]
    await api.merge(path, {"rules": []})
    await api.delete(f"{RBAC}/clusterrolebindings/system:discovery")
    api = await start()
    assert (await api.get(path)).body["rules"] == rules
    assert (await api.get(f"{RBAC}/clusterrolebindings/system:discovery")).code == 200


async def test_the_default_storage_class_is_the_users_once_it_is_made(start):
    api = await start()
    path = "/apis/storage.k8s.io/v1/storageclasses/standard"
    found = (await api.get(path)).body
    assert (found["provisioner"], found["reclaimPolicy"]) == ("sextant.dev/local", "Delete")
    assert found["volumeBindingMode"] == "WaitForFirstConsumer"
    await api.merge(path, {"metadata": {"annotations": {"storageclass.kubernetes.io/is-default-class": "false"}}})
    api = await start()
    assert "false" in (await api.get(path)).body["metadata"]["annotations"].values()
    await api.delete(path)
    api = await start()
    assert (await api.get(path)).code == 404


async def test_a_role_may_opt_out_of_being_repaired(start):
    api = await start()
    path = f"{RBAC}/clusterroles/system:discovery"
    annotations = {"rbac.authorization.kubernetes.io/autoupdate": "false"}
    await api.merge(path, {"rules": [], "metadata": {"annotations": annotations}})
    api = await start()
    assert not (await api.get(path)).body.get("rules")


async def test_the_root_lists_the_paths(api):
    paths = (await api.get("/")).body["paths"]
    assert {"/api", "/api/v1", "/apis", "/apis/apps", "/apis/apps/v1", "/openapi/v3", "/version", "/readyz"} <= set(
        paths
    )
    assert (await api.get("/nothing/here")).code == 404
