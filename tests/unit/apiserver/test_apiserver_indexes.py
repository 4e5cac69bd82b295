"""Each index gives the same answer as a scan: those of lists, watches, webhooks and policies, and of Pod Security."""

import asyncio
import random
from types import SimpleNamespace
from unittest.mock import AsyncMock
from urllib.parse import urlencode

import pytest

from sextant._shared.kube.apimachinery.fields import parse_field_selector
from sextant._shared.kube.apimachinery.labels import parse_selector
from sextant._systems.kubernetes.apiserver.admission.config_cache import KINDS, ConfigCache
from sextant._systems.kubernetes.apiserver.admission.matching import Matcher, Target, _covered
from sextant._systems.kubernetes.apiserver.persistence.encoded import StoredObject, encode
from sextant._systems.kubernetes.apiserver.podsecurity.admission import Standard
from sextant._systems.kubernetes.apiserver.podsecurity.likeness import alike_pods
from sextant._systems.kubernetes.apiserver.policies.dispatcher import PolicyDispatcher
from sextant._systems.kubernetes.apiserver.webhooks.admission import WebhookDispatcher
from tests.support.effort import scaled

pytestmark = pytest.mark.slow

SEEDS = range(scaled(2))
LABELS = [f"k{number}" for number in range(10)]  # more than a cache keeps indexes for
VALUES = ["", "1", "2", "x"]
TYPES = ["Opaque", "a.example/one", "a.example/two"]
NAMESPACES = ["default", "other"]
RULE_VALUES = {
    "operations": ["*", "CREATE", "DELETE"],
    "apiGroups": ["*", "", "apps"],
    "apiVersions": ["*", "v1"],
    "resources": ["*", "*/*", "pods", "pods/*", "*/status", "pods/status", "deployments"],
}


def random_labels(rng):
    return {key: rng.choice(VALUES) for key in rng.sample(LABELS, 5)}


def random_query(rng):
    def label():
        key, one, other = rng.choice(LABELS), *rng.sample(VALUES, 2)
        forms = (f"{key}={one}", f"{key}!={one}", key, f"!{key}", f"{key} in ({one},{other})", f"{key}>1")
        return rng.choice(forms)

    def field():
        name, values = rng.choice(
            [("type", TYPES), ("metadata.name", ["s1", "s2"]), ("metadata.namespace", NAMESPACES)]
        )
        return f"{name}{rng.choice(['=', '=', '!='])}{rng.choice(values)}"

    labels, fields = (
        ",".join(label() for _ in range(rng.randrange(3))),
        ",".join(field() for _ in range(rng.randrange(2))),
    )
    return rng.choice(["", *NAMESPACES]), labels, fields


def random_rules(rng):
    return [
        {name: rng.sample(values, rng.choice([0, 1, 2, 2])) for name, values in RULE_VALUES.items()} for _ in range(2)
    ]


def random_request(rng):
    group, plural = rng.choice(["", "apps"]), rng.choice(["pods", "deployments"])
    resource = SimpleNamespace(group=group, version="v1", plural=plural, namespaced=True)
    return SimpleNamespace(
        operation=rng.choice(["CREATE", "DELETE"]),
        subresource=rng.choice(["", "status", "scale"]),
        name="a",
        namespace="default",
        registered=SimpleNamespace(resource=resource, key=(group, "v1", plural)),
    )


def target_of(query, **more):
    namespace, labels, fields = query
    scope = f"/namespaces/{namespace}" if namespace else ""
    return f"/api/v1{scope}/secrets?{urlencode({'labelSelector': labels, 'fieldSelector': fields, **more})}"


def is_selected(secret, query):
    namespace, labels, fields = query
    own = secret["metadata"]
    values = {"type": secret["type"], "metadata.name": own["name"], "metadata.namespace": own["namespace"]}
    is_in_scope = namespace in ("", own["namespace"])
    return (
        is_in_scope and parse_selector(labels).matches(own["labels"]) and parse_field_selector(fields).matches(values)
    )


async def change(api, rng, number):
    """Create a Secret, or relabel or delete it if it exists. Return its states before and after."""
    collection = f"/api/v1/namespaces/{NAMESPACES[number % 2]}/secrets"
    path, metadata = f"{collection}/s{number}", {"name": f"s{number}", "labels": random_labels(rng)}
    before = await api.get(path)
    if before.status == 404:
        return None, (await api.post(collection, {"metadata": metadata, "type": rng.choice(TYPES)})).json
    if rng.random() < 0.3:
        await api.delete(path)
        return before.json, None
    return before.json, (await api.put(path, before.json | {"metadata": metadata})).json


@pytest.mark.parametrize("seed", SEEDS)
async def test_a_list_has_what_matched_at_its_revision_while_objects_change(api, seed):
    rng = random.Random(seed)
    for number in range(160):
        await change(api, rng, number)
    for _ in range(60):
        query = random_query(rng)
        changes = [change(api, rng, number) for number in rng.sample(range(160), 3)]
        listed, *_ = await asyncio.gather(api.get(target_of(query)), *changes)
        exact = {"resourceVersion": listed.json["metadata"]["resourceVersion"], "resourceVersionMatch": "Exact"}
        everything = (await api.get(target_of(("", "", ""), **exact))).json["items"]
        assert listed.json["items"] == [secret for secret in everything if is_selected(secret, query)], query


@pytest.mark.parametrize("seed", SEEDS)
async def test_a_watch_is_told_of_what_enters_changes_in_and_leaves_its_selection(api, seed):
    rng = random.Random(seed)
    queries = [random_query(rng) for _ in range(60)]
    watches = [(query, await api.watch(target_of(query)), []) for query in queries]
    for step in range(150):
        before, after = await change(api, rng, rng.randrange(8))
        for query, _, expected in watches:
            was, is_now = (bool(state) and is_selected(state, query) for state in (before, after))
            if was or is_now:
                kind = "ADDED" if not was else "MODIFIED" if is_now else "DELETED"
                expected.append((kind, (after or before)["metadata"]["name"]))
        if step % 5 == 0:
            query, events, expected = watches.pop()
            assert await events.take(len(expected)) == expected, query
            await events.stream.close()
    for query, events, expected in watches:
        assert await events.take(len(expected)) == expected, query


async def test_the_pages_of_a_list_stay_at_the_revision_of_its_indexed_first_page(api):
    rng = random.Random(0)
    for number in range(160):
        await change(api, rng, number)
    for _ in range(20):
        query = random_query(rng)
        everything = (await api.get(target_of(("", "", "")))).json["items"]
        page = (await api.get(target_of(query, limit=7))).json
        items = page["items"]
        while token := page["metadata"].get("continue"):
            await change(api, rng, rng.randrange(160))
            page = (await api.get(target_of(query, limit=7, **{"continue": token}))).json
            items += page["items"]
        assert items == [secret for secret in everything if is_selected(secret, query)], query


@pytest.mark.parametrize("seed", SEEDS)
async def test_the_webhooks_and_policies_of_a_request_follow_their_changes(seed):
    rng = random.Random(seed)
    configured = {plural: ConfigCache() for plural in KINDS}
    hooks, policies, bindings = (
        configured[f"validating{name}"]
        for name in ("webhookconfigurations", "admissionpolicies", "admissionpolicybindings")
    )
    parameters = SimpleNamespace(of=AsyncMock(return_value=[None]))
    matcher = Matcher(None, SimpleNamespace(others=lambda _: ()))
    webhook_dispatcher = WebhookDispatcher(configured, matcher, None, None, None)
    policy_dispatcher = PolicyDispatcher(configured, matcher, None, parameters, None)
    compiled = SimpleNamespace(of=lambda raw: SimpleNamespace(policy=raw))
    matches = 0
    for _ in range(600):
        rules = random_rules(rng)
        cache, body = rng.choice(
            [
                (hooks, {"webhooks": [{"name": "hook", "rules": rules}]}),
                (policies, {"spec": {"matchConstraints": {"resourceRules": rules}}}),
                (bindings, {"spec": {"policyName": rng.choice("abcd")}}),
            ]
        )
        kind = "DELETED" if rng.random() < 0.1 else "MODIFIED"
        cache.observe(SimpleNamespace(type=kind, object={"metadata": {"name": rng.choice("abcd")}, **body}))
        request = random_request(rng)

        every_hook = webhook_dispatcher.of("validatingwebhookconfigurations")
        indexed = webhook_dispatcher.about("validatingwebhookconfigurations", request)
        scanned = [hook for hook in every_hook if await matcher.match(hook.settings, request)]
        assert [hook for hook in indexed if await matcher.match(hook.settings, request)] == scanned

        bound = [
            (policy, binding)
            for policy in policies.all()
            if await matcher.match(policy["spec"]["matchConstraints"], request, "resourceRules")
            for binding in bindings.all()
            if binding["spec"]["policyName"] == policy["metadata"]["name"]
        ]
        invocations = policy_dispatcher.about(request, "validating", compiled)
        assert [(one.policy.policy, one.binding) async for one in invocations] == bound
        matches += bool(scanned and bound)
    assert matches > 5


def test_no_rule_that_covers_a_request_is_left_out():
    rng, covered = random.Random(0), 0
    for _ in range(3000):
        rules, request = random_rules(rng), random_request(rng)
        if _covered(rules, request, request.registered):
            covered += 1
            assert Target.of(request).is_named_by(rules)
    assert covered > 100


def test_pods_that_are_checked_as_one_violate_the_same_rules():
    rng, pods = random.Random(0), {}
    profile = "container.apparmor.security.beta.kubernetes.io/web"
    for number in range(400):
        token = {"name": f"kube-api-access-{number}", rng.choice(["projected", "hostPath"]): {}}
        container = {"name": "web", "args": ['"hostname":"'], "securityContext": {"privileged": rng.random() < 0.5}}
        annotations = {"address": str(number), profile: rng.choice(["unconfined", "runtime/default"])}
        spec = {"nodeName": f"node-{number}", "containers": [container], "volumes": [token]}
        metadata = {"name": f"web-{number}", "annotations": annotations}
        pods[metadata["name"]] = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}

    def reasons(pod):
        return [violation.reason for violation in Standard("restricted", "latest").violations(pod)]

    groups = alike_pods(StoredObject(b"", 1, encode(pod)) for pod in pods.values())
    assert len(groups) == 8
    assert {name: reasons(first) for first, names in groups for name in names} == {
        name: reasons(pod) for name, pod in pods.items()
    }


def stored_pod(name, spec, annotations=None):
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "annotations": annotations}, "spec": spec}
    return StoredObject(b"", 1, encode(pod))


def test_pods_that_differ_only_in_what_no_rule_depends_on_are_checked_as_one():
    def spec(n):
        context = {"runAsUser": n, "runAsGroup": n, "seLinuxOptions": {"level": f"s0:c{n}"}}
        container = {"name": f"c{n}", "image": f"web:{n}", "securityContext": context, "ports": [{"hostPort": n}]}
        container |= {"env": [{"name": "N", "value": str(n)}], "livenessProbe": {"httpGet": {"path": f"/{n}"}}}
        return {"containers": [container], "volumes": [{"name": f"v{n}", "hostPath": {"path": f"/{n}"}}]}

    assert len(alike_pods(stored_pod(f"web-{n}", spec(n)) for n in range(1, 50))) == 1


HOST = {"host": "db"}
CONTEXTS = [
    *({key: value} for key in ("privileged", "allowPrivilegeEscalation", "runAsNonRoot") for value in (True, False)),
    *({key: {"type": one}} for key in ("appArmorProfile", "seccompProfile") for one in ("Unconfined", "Localhost")),
    *({"seLinuxOptions": {key: "other"}} for key in ("type", "user", "role")),
    *({"capabilities": {key: ["ALL"]}} for key in ("add", "drop")),
    *({"sysctls": [{"name": name}]} for name in ("kernel.shm_rmid_forced", "kernel.other")),
    *({"runAsUser": 0}, {"runAsUser": 1}, {"procMount": "Unmasked"}, {"windowsOptions": {"hostProcess": True}}),
]
HANDLERS = [{}, {"httpGet": HOST}, {"tcpSocket": HOST}]
CONTAINERS = [
    *({"securityContext": context} for context in CONTEXTS),
    *({f"{probe}Probe": one} for probe in ("liveness", "readiness", "startup") for one in HANDLERS),
    *({"lifecycle": {hook: one}} for hook in ("postStart", "preStop") for one in HANDLERS),
    *({"ports": [{"hostPort": port}]} for port in (0, 80)),
]
SPECS = [
    *({"securityContext": context} for context in CONTEXTS),
    *(
        {kind: [{"name": "other", **container}]}
        for kind in ("containers", "initContainers", "ephemeralContainers")
        for container in CONTAINERS
    ),
    *({key: value} for key in ("hostNetwork", "hostPID", "hostIPC", "hostUsers") for value in (True, False)),
    *({"volumes": [{"name": "data", source: {}}]} for source in ("hostPath", "nfs", "secret")),
    *({"os": {"name": "windows"}}, {"containers": [{"name": "other"}]}, {}),
]


@pytest.mark.parametrize("version", ["v1.18", "latest"])
@pytest.mark.parametrize("level", ["baseline", "restricted"])
def test_no_field_that_a_rule_reads_is_lost_in_grouping(level, version):
    def reasons(pod):
        return [violation.reason for violation in Standard(level, version).violations(pod)]

    pods = {}
    for annotations in (None, {"container.seccomp.security.alpha.kubernetes.io/web": "unconfined"}):
        for spec in SPECS:
            name = f"web-{len(pods)}"
            pods[name] = stored_pod(name, {"containers": [{"name": "web"}]} | spec, annotations)
    for first, names in alike_pods(pods.values()):
        assert [name for name in names if reasons(pods[name].document()) != reasons(first)] == []
