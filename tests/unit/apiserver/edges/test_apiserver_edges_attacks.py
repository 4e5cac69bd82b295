"""What a client with few rights may try to get more: each of these worked once."""

import base64

import orjson
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from tests.support.validation_differential import credentials

pytestmark = pytest.mark.slow

RBAC = "/apis/rbac.authorization.k8s.io/v1"
GROUP = "rbac.authorization.k8s.io"
SECRETS = {"apiGroups": [""], "resources": ["secrets"], "verbs": ["list", "watch"]}


def subject(user):
    return [{"apiGroup": GROUP, "kind": "User", "name": user}]


async def grant(api, user, *rules, namespace=""):
    """A role and a binding for one user, in a namespace or everywhere."""
    kind, place = ("Role", f"{RBAC}/namespaces/{namespace}") if namespace else ("ClusterRole", RBAC)
    metadata = {"name": f"of-{user}"}
    answer = await api.post(f"{place}/{kind.lower()}s", {"metadata": metadata, "rules": list(rules)})
    assert answer.code == 201, answer.body
    reference = {"apiGroup": GROUP, "kind": kind, "name": metadata["name"]}
    binding = {"metadata": metadata, "roleRef": reference, "subjects": subject(user)}
    assert (await api.post(f"{place}/{kind.lower()}bindings", binding)).code == 201


async def settled(api, user, verb, resource, eventually, namespace=""):
    """Wait until the user's grant has reached the authorizer."""
    attributes = {"verb": verb, "resource": resource, "namespace": namespace, "group": "*"}
    attributes |= {"group": GROUP} if "role" in resource else {"group": ""}
    review = {"kind": "SubjectAccessReview", "spec": {"user": user, "resourceAttributes": attributes}}

    async def is_allowed() -> bool:
        answer = await api.post("/apis/authorization.k8s.io/v1/subjectaccessreviews", review)
        return answer.body["status"]["allowed"]

    await eventually(is_allowed)


async def namespace_with_secret(api, namespace, secret):
    assert (await api.post("/api/v1/namespaces", {"metadata": {"name": namespace}})).code in {201, 409}
    body = {"metadata": {"name": secret}, "stringData": {"key": namespace}}
    assert (await api.post(f"/api/v1/namespaces/{namespace}/secrets", body)).code == 201


async def test_a_continue_token_does_not_reach_into_other_namespaces(api, eventually):
    await namespace_with_secret(api, "bank", "safe")
    await namespace_with_secret(api, "shop", "till")
    await grant(api, "eve", SECRETS, namespace="shop")
    await settled(api, "eve", "list", "secrets", eventually, "shop")
    eve = api.as_user("eve")
    for revision in (-1, 0):
        token = base64.urlsafe_b64encode(orjson.dumps({"v": "meta.k8s.io/v1", "rv": revision, "start": "a"})).decode()
        answer = await eve.get(f"/api/v1/namespaces/shop/secrets?limit=50&continue={token}")
        assert answer.code == 400, answer.body


async def test_an_escaped_comma_in_a_field_selector_names_nothing(api, eventually):
    await namespace_with_secret(api, "shop", "till")
    await namespace_with_secret(api, "shop", "mine")
    await grant(api, "eve", SECRETS | {"resourceNames": ["mine"]}, namespace="shop")
    eve, path = api.as_user("eve"), "/api/v1/namespaces/shop/secrets?fieldSelector="

    async def may_see_own() -> bool:
        return (await eve.get(f"{path}metadata.name%3Dmine")).code == 200

    await eventually(may_see_own)
    for selector in (
        "metadata.namespace!%3Dx%5C,metadata.name%3Dmine",
        "metadata.name!%3Dx%5C,metadata.name%3Dmine",
        "metadata.name!%3Dmine",
    ):
        answer = await eve.get(f"{path}{selector}")
        assert answer.code == 403, answer.body


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("GET", "/api/v1/namespaces/shop/nodes/n1/proxy/pods", None),
        ("GET", "/api/v1/namespaces/shop/nodes/n1", None),
        ("GET", "/api/v1/namespaces/shop/persistentvolumes", None),
        ("PUT", "/api/v1/namespaces/shop/nodes/n1/status", {"metadata": {"name": "n1"}}),
        ("POST", "/apis/authentication.k8s.io/v1/namespaces/shop/tokenreviews", {"spec": {"token": "x"}}),
        (
            "POST",
            "/apis/authorization.k8s.io/v1/namespaces/shop/subjectaccessreviews",
            {"spec": {"user": "admin", "resourceAttributes": {"verb": "get", "resource": "pods"}}},
        ),
    ],
)
async def test_all_rights_in_a_namespace_are_none_on_what_belongs_to_no_namespace(api, eventually, method, path, body):
    await api.post("/api/v1/namespaces", {"metadata": {"name": "shop"}})
    address = {"addresses": [{"type": "InternalIP", "address": "192.0.2.7"}]}
    await api.post("/api/v1/nodes", {"metadata": {"name": "n1"}})
    await api.merge("/api/v1/nodes/n1/status", {"status": address})
    await grant(api, "eve", {"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"]}, namespace="shop")
    await settled(api, "eve", "get", "pods", eventually, "shop")
    answer = await api.as_user("eve").request(method, path, body)
    assert answer.code == 404, answer.body


@pytest.mark.parametrize("path", ["/api/v1/watch/namespaces/shop/pods/p/{}", "/api/v1/proxy/namespaces/shop/pods/p/{}"])
@pytest.mark.parametrize("subresource", ["exec?command=sh", "attach", "portforward", "proxy/", "log"])
async def test_the_old_forms_of_paths_have_no_subresources(api, path, subresource):
    await api.post("/api/v1/namespaces", {"metadata": {"name": "shop"}})
    answer = await api.get(path.format(subresource))
    assert (answer.code, answer.body["message"]) == (404, "the server could not find the requested resource")


async def test_watching_is_not_running_things(api, eventually):
    """A reader of everything may watch "pods/exec"; the old form of a watch must not be an exec."""
    await grant(api, "eve", {"apiGroups": ["*"], "resources": ["*"], "verbs": ["get", "list", "watch"]})
    await settled(api, "eve", "watch", "pods", eventually)
    for prefix, method, code in (("/api/v1/watch", "GET", 404), ("/api/v1", "GET", 403), ("/api/v1", "PUT", 403)):
        path = f"{prefix}/namespaces/default/pods/p/exec?command=sh"
        answer = await api.as_user("eve").request(method, path, upgrade="websocket", connection="Upgrade")
        assert answer.code == code, answer.body


@pytest.mark.parametrize("method", ["PUT", "PATCH", "DELETE"])
async def test_exec_has_two_methods_only(api, method):
    answer = await api.request(method, "/api/v1/namespaces/default/pods/p/exec?command=sh")
    assert answer.code == 405, answer.body


async def test_a_label_that_gives_a_role_to_others_needs_what_the_role_gives(api, eventually):
    """Roles are aggregated by label: who may only edit roles must not make "edit" hold everything."""
    rule = {"apiGroups": [GROUP], "resources": ["clusterroles"], "verbs": ["get", "patch", "update"]}
    await grant(api, "eve", rule)
    await settled(api, "eve", "patch", "clusterroles", eventually)
    label = {"metadata": {"labels": {"rbac.authorization.k8s.io/aggregate-to-edit": "true"}}}
    answer = await api.as_user("eve").merge(f"{RBAC}/clusterroles/cluster-admin", label)
    assert answer.code == 403, answer.body
    assert "attempting to grant RBAC permissions not currently held" in answer.body["message"]
    # What hands nothing out is still allowed.
    note = {"metadata": {"annotations": {"note": "x"}}}
    assert (await api.as_user("eve").merge(f"{RBAC}/clusterroles/cluster-admin", note)).code == 200


def mirror_pod(node, **spec):
    metadata = {"name": f"static-{node}", "annotations": {"kubernetes.io/config.mirror": "x"}}
    return {"metadata": metadata, "spec": {"nodeName": node, "containers": [{"name": "c", "image": "i"}]} | spec}


async def test_a_mirror_pod_gets_its_node_no_token(api, eventually):
    """A node could make a pod of any service account and ask for a token bound to it."""
    await api.post("/api/v1/nodes", {"metadata": {"name": "n1"}})
    place = "/api/v1/namespaces/kube-system"
    for name in ("powerful", "default"):
        await api.post(f"{place}/serviceaccounts", {"metadata": {"name": name}})
    node = api.as_user("system:node:n1", "system:nodes")
    refused = await node.post(f"{place}/pods", mirror_pod("n1", serviceAccountName="powerful"))
    assert refused.code == 403, refused.body
    assert "can not create pods that reference a service account" in refused.body["message"]
    made = await node.post(f"{place}/pods", mirror_pod("n1"))
    assert made.code == 201, made.body
    bound = {"kind": "Pod", "apiVersion": "v1", "name": "static-n1", "uid": made.body["metadata"]["uid"]}
    for name in ("powerful", "default"):
        order = {"spec": {"audiences": [], "boundObjectRef": bound}}
        answer = await node.post(f"{place}/serviceaccounts/{name}/token", order)
        assert answer.code == 403, answer.body


async def test_a_node_changes_neither_owners_nor_the_labels_of_pods(api):
    await api.post("/api/v1/nodes", {"metadata": {"name": "n1"}})
    await api.post("/api/v1/namespaces/default/serviceaccounts", {"metadata": {"name": "default"}})
    spec = {"nodeName": "n1", "containers": [{"name": "c", "image": "i"}]}
    pod = {"metadata": {"name": "p", "labels": {"app": "a"}}, "spec": spec}
    assert (await api.post("/api/v1/namespaces/default/pods", pod)).code == 201
    node = api.as_user("system:node:n1", "system:nodes")
    path = "/api/v1/namespaces/default/pods/p/status"
    assert (await node.merge(path, {"status": {"message": "hello"}})).code == 200
    relabelled = await node.merge(path, {"metadata": {"labels": {"app": "bank"}}})
    assert relabelled.code == 403, relabelled.body
    owner = {"apiVersion": "v1", "kind": "Node", "name": "gone", "uid": "x"}
    owned = await node.merge("/api/v1/nodes/n1", {"metadata": {"ownerReferences": [owner]}})
    assert owned.code == 403, owned.body


@pytest.mark.parametrize("port", ["x@127.0.0.1", "80%2F..", "0", "65536", "%D9%A1", "80%3Fq"])
async def test_the_port_of_a_proxied_pod_is_a_number(api, port):
    """A port that is not one ended up in the URL to dial, and could name another host there."""
    await api.post("/api/v1/namespaces/default/serviceaccounts", {"metadata": {"name": "default"}})
    pod = {"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}}
    assert (await api.post("/api/v1/namespaces/default/pods", pod)).code == 201
    status = {"status": {"podIP": "192.0.2.9", "podIPs": [{"ip": "192.0.2.9"}]}}
    assert (await api.merge("/api/v1/namespaces/default/pods/p/status", status)).code == 200
    answer = await api.get(f"/api/v1/namespaces/default/pods/p:{port}/proxy/")
    assert answer.code == 400, answer.body
    assert "invalid port" in answer.body["message"]


async def test_a_definition_that_calls_itself_established_takes_no_name_of_a_built_in_kind(api):
    names = {"plural": "clusterroles", "singular": "x", "kind": "Strange", "listKind": "StrangeList"}
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    version = {"name": "v1", "served": True, "storage": True, "schema": schema}
    annotations = {"api-approved.kubernetes.io": "https://github.com/kubernetes/enhancements/pull/1111"}
    body = {
        "metadata": {"name": f"clusterroles.{GROUP}", "annotations": annotations},
        "spec": {"group": GROUP, "scope": "Cluster", "names": names, "versions": [version]},
    }
    definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
    assert (await api.post(definitions, body)).code == 201
    stamp = {"lastTransitionTime": "2026-01-01T00:00:00Z", "reason": "x", "message": "x"}
    conditions = [
        {"type": "Established", "status": "True"} | stamp,
        {"type": "NamesAccepted", "status": "True"} | stamp,
    ]
    path = f"{definitions}/clusterroles.{GROUP}"
    await api.merge(f"{path}/status", {"status": {"conditions": conditions, "acceptedNames": names}})
    await api.merge(path, {"metadata": {"labels": {"touched": "yes"}}})
    listed = await api.get(f"{RBAC}/clusterroles")
    assert listed.body["kind"] == "ClusterRoleList"
    assert listed.body["items"]
    # Deleting it must not take the built-in kind along.
    await api.delete(path)
    assert (await api.get(f"{RBAC}/clusterroles/cluster-admin")).code == 200


def certificate_request(name, organization):
    subject = x509.Name(
        [x509.NameAttribute(NameOID.COMMON_NAME, name), x509.NameAttribute(NameOID.ORGANIZATION_NAME, organization)]
    )
    made = x509.CertificateSigningRequestBuilder().subject_name(subject)
    pem = made.sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    spec = {"signerName": "kubernetes.io/kube-apiserver-client", "usages": ["client auth"]}
    return {"metadata": {"name": name}, "spec": spec | {"request": base64.b64encode(pem).decode()}}


async def test_approving_requests_for_certificates_makes_nobody_an_administrator(api, eventually):
    requests = "/apis/certificates.k8s.io/v1/certificatesigningrequests"
    names = ["certificatesigningrequests", "certificatesigningrequests/approval", "certificatesigningrequests/status"]
    rule = {"apiGroups": ["certificates.k8s.io"], "resources": names, "verbs": ["*"]}
    await grant(api, "mallory", rule)
    mallory = api.as_user("mallory")

    async def is_granted() -> bool:
        return (await mallory.get(requests)).code == 200

    await eventually(is_granted)
    refused = await mallory.post(requests, certificate_request("boss", "system:masters"))
    assert refused.code == 403
    assert "with system:masters group is not allowed" in refused.body["message"]
    made = await mallory.post(requests, certificate_request("bob", "builders"))
    assert made.code == 201, made.body
    verdict = {"type": "Approved", "status": "True", "reason": "x", "message": "x"}
    approved = made.body | {"status": {"conditions": [verdict]}}
    refused = await mallory.put(f"{requests}/bob/approval", approved)
    assert refused.code == 403
    assert 'not permitted to approve requests with signerName "kubernetes.io/kube-' in refused.body["message"]
    refused = await mallory.put(
        f"{requests}/bob/status", made.body | {"status": {"certificate": credentials()["$CERTIFICATE"]}}
    )
    assert refused.code == 403
    signers = {"apiGroups": ["certificates.k8s.io"], "resources": ["signers"], "verbs": ["approve"]}
    await grant(api, "alice", rule, signers | {"resourceNames": ["kubernetes.io/*"]})

    async def is_approved() -> bool:
        return (await api.as_user("alice").put(f"{requests}/bob/approval", approved)).code == 200

    await eventually(is_approved)
