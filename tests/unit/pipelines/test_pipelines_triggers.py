"""Webhooks and pollers create runs: authentication, filters, templates and the service account's rights."""

import asyncio
import contextlib
import hashlib
import hmac
import json
import socket
import threading
import tracemalloc
from unittest.mock import Mock

import pytest

from sextant._cluster.addons.pipelines.cluster import Cluster as PipelinesCluster
from sextant._cluster.addons.pipelines.controller import PipelinesConfig
from sextant._cluster.addons.pipelines.model.kinds import TASKRUNS
from sextant._cluster.addons.pipelines.model.params import as_pairs, values_of
from sextant._cluster.addons.pipelines.triggers import expressions, templates
from sextant._cluster.addons.pipelines.triggers.event import Event, TriggerError
from sextant._cluster.addons.pipelines.triggers.kinds import BINDINGS, EVENTLISTENERS, GITPOLLERS, TEMPLATES, TRIGGERS
from sextant._shared.foundation.config import ConfigError
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import CONFIGMAPS, EVENTS, LEASES, SECRETS, SERVICEACCOUNTS, ResourceType
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import Headers, TransportError
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.testkit.ports import free_port
from tests.support.egress import allow
from tests.support.git_servers import git, serving_git
from tests.support.pipelines import TASK, controller, create
from tests.support.waits import becomes, until

pytestmark = pytest.mark.slow

RBAC = "rbac.authorization.k8s.io"
RUN = {
    "apiVersion": "tekton.dev/v1",
    "kind": "TaskRun",
    "metadata": {"generateName": "push-"},
    "spec": {"taskSpec": TASK, "status": "TaskRunPending", "params": as_pairs({"commit": "$(tt.params.commit)"})},
}
TARGET = {"bindings": [{"ref": "push"}], "template": {"ref": "run"}}
SECRET = {"secretRef": {"secretName": "hook", "secretKey": "token"}}


@pytest.fixture
async def cluster():
    async with Cluster(ClusterOptions((), scheduler=False)) as started, controller(started, webhook_port=0):
        for account in ("hooks", "other"):
            await create(started, SERVICEACCOUNTS, account, secrets=[{"name": "login"}])
        await create(started, SECRETS, "hook", stringData={"token": "sesame"})
        await create(started, BINDINGS, "push", spec={"params": as_pairs({"commit": "$(body.after)"})})
        await create(started, TEMPLATES, "run", spec={"params": [{"name": "commit"}], "resourcetemplates": [RUN]})
        yield started


async def grant(cluster):
    rule = {"apiGroups": ["tekton.dev"], "resources": ["taskruns"], "verbs": ["create"]}
    await create(cluster, ResourceType(RBAC, "v1", "roles", "Role"), "r", rules=[rule])
    reference, account = {"apiGroup": RBAC, "kind": "Role", "name": "r"}, {"kind": "ServiceAccount", "name": "hooks"}
    await create(
        cluster, ResourceType(RBAC, "v1", "rolebindings", "RoleBinding"), "r", roleRef=reference, subjects=[account]
    )


def interceptor(name, **params):
    return {"ref": {"name": name}, "params": as_pairs(params)}


async def reports(cluster, resource, name, text):
    async def said():
        return text in str((await cluster.client().get(resource, name, "default")).get("status"))

    await becomes(said)
    return await cluster.client().get(resource, name, "default")


async def listen(cluster, **spec):
    await create(cluster, EVENTLISTENERS, "l", spec={"serviceAccountName": "hooks", **spec})
    url = (await reports(cluster, EVENTLISTENERS, "l", "Listening"))["status"]["address"]["url"]

    async def post(payload, headers=None, path="/default/l"):
        client = HttpClient(url.removesuffix("/default/l"))
        try:
            reply = await client.request("POST", path, headers=(headers or {}).items(), body=payload)
        finally:
            await client.close()
        return reply.status, reply.body.decode()

    return post


async def commits(cluster):
    return sorted(
        values_of(run["spec"]["params"])["commit"] for run in (await cluster.client().list(TASKRUNS))["items"]
    )


async def warns(cluster, text):
    async def said():
        return text in " ".join(event.get("note", "") for event in (await cluster.client().list(EVENTS))["items"])

    await becomes(said)


def delivery(forge, payload, secret="sesame", event=None):
    digest = hmac.new(secret.encode(), payload, hashlib.sha256).hexdigest()
    return {
        "github": {"X-GitHub-Event": event or "push", "X-Hub-Signature-256": f"sha256={digest}"},
        "gitea": {"X-Gitea-Event": event or "push", "X-Gitea-Signature": digest},
        "gitlab": {"X-Gitlab-Event": event or "Push Hook", "X-Gitlab-Token": secret},
    }[forge]


async def test_only_a_signed_push_to_the_branch_starts_a_run(cluster):
    forges, on_main = ("github", "gitea", "gitlab"), interceptor("cel", filter="body.ref == 'refs/heads/main'")
    checks = {forge: interceptor(forge, eventTypes=["push", "Push Hook"], **SECRET) for forge in forges}
    await grant(cluster)
    post = await listen(cluster, triggers=[{"interceptors": [one, on_main], **TARGET} for one in checks.values()])
    for forge in forges:
        payload = json.dumps({"ref": "refs/heads/main", "after": f'{forge}", "x": "$(uid)'}).encode()
        status, text = await post(payload, delivery(forge, payload, "guess"))
        assert (status, "does not match the webhook's secret" in text) == (403, True)
        assert (await post(payload))[0] == 403
        assert "is not allowed" in (await post(payload, delivery(forge, payload, event="issues")))[1]
        for other in (b'{"ref": "refs/heads/topic"}', b"{}"):
            status, text = await post(other, delivery(forge, other))
            assert (status, json.loads(text)["created"]) == (202, [])
        status, text = await post(payload, delivery(forge, payload))
        assert (status, len(json.loads(text)["created"])) == (202, 1)
    assert (await post(payload + b" ", delivery("github", payload)))[0] == 403
    assert await commits(cluster) == [f'{forge}", "x": "$$(uid)' for forge in sorted(forges)]
    for junk in (b"a=b", b"[]", b'{"a":' * 1000 + b"1" + b"}" * 1000):
        assert (await post(junk, delivery("github", junk)))[0] == 400
    assert (await post(b"{}", {}, "/default/x"))[0] == 404
    await warns(cluster, "does not match the webhook's secret")


async def test_a_replayed_or_late_push_starts_no_run_of_an_old_commit(cluster, tmp_path):
    async def push(commit):
        payload = json.dumps({"ref": "refs/heads/main", "after": commit}).encode()
        status, text = await post(payload, delivery("github", payload))
        return status, len(json.loads(text)["created"]), "is no longer the head" in text

    await grant(cluster)
    with serving_git(tmp_path / "repository") as repository:
        checks = [interceptor("github", **SECRET), interceptor("git-head", url=repository.url)]
        post, first = await listen(cluster, triggers=[{"interceptors": checks, **TARGET}]), repository.commit({})
        assert await push(first) == (500, 0, False)
        await warns(cluster, "which the egress policy denies")
        await allow(cluster.client(), repository.address)
        await becomes(lambda: push(first), (202, 1, False))
        late, newest = repository.commit({}), repository.commit({})
        assert [await push(commit) for commit in (newest, late, first)] == [(202, 1, False), *[(202, 0, True)] * 2]
        git(repository.directory, "reset", "--hard", first)
        assert [await push(commit) for commit in (first, newest)] == [(202, 1, False), (202, 0, True)]
    assert await commits(cluster) == sorted([first, newest, first])


async def test_an_unsigned_delivery_is_refused_without_being_parsed(cluster):
    checks = [interceptor("cel", filter="has(body.a)"), interceptor("github", **SECRET)]
    post = await listen(cluster, triggers=[{"interceptors": checks, **TARGET}])
    assert (await post(b"not JSON"))[0] == 403
    payload = b'{"a": [' + b"{}," * 2_700_000 + b"{}]}"
    tracemalloc.start()
    try:
        answers = await asyncio.gather(*(post(payload, delivery("github", payload, "guess")) for _ in range(4)))
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert [status for status, _ in answers] == [403] * 4
    assert peak < 16 * len(payload)


async def test_a_push_is_not_lost_when_its_sender_hangs_up(cluster, tmp_path, monkeypatch):
    await grant(cluster)
    with serving_git(tmp_path / "repository") as repository:
        await allow(cluster.client(), repository.address)
        checks = [interceptor("git-head", url=repository.url)]
        post, commit = await listen(cluster, triggers=[{"interceptors": checks, **TARGET}]), repository.commit({})
        repository.gate = threading.Semaphore(0)
        sender = asyncio.create_task(post(json.dumps({"ref": "refs/heads/main", "after": commit}).encode()))
        await until(lambda: repository.requests)
        sender.cancel()
        await asyncio.wait([sender])
        monkeypatch.setattr("sextant._cluster.addons.pipelines.triggers.listener.MAX_PENDING", 1, raising=False)
        status, _ = await post(b"{}")
        repository.gate.release()
        await becomes(lambda: commits(cluster), [commit])
        assert status == 503


async def test_objects_are_created_with_the_rights_of_the_service_account(cluster):
    await create(cluster, TRIGGERS, "", metadata={"name": "t", "labels": {"on": "push"}}, spec=TARGET)
    post = await listen(cluster, labelSelector={"matchLabels": {"on": "push"}})
    assert (await post(b'{"after": "a"}'))[0] == 500
    await warns(cluster, 'User "system:serviceaccount:default:hooks" cannot create resource "taskruns"')
    await grant(cluster)

    async def status():
        return (await post(b'{"after": "a"}'))[0]

    await becomes(status, 202)
    (run,) = (await cluster.client().list(TASKRUNS))["items"]
    assert run["metadata"]["labels"].items() >= {"triggers.tekton.dev/eventlistener": "l"}.items()
    await cluster.client().patch(TRIGGERS, "t", {"spec": {"serviceAccountName": "other"}}, "default")
    assert await status() == 500
    await warns(cluster, 'cannot impersonate serviceaccount "other"')


async def test_mistakes_are_refused_when_they_are_written(cluster):
    for resource, spec, text in [
        (TRIGGERS, TARGET | {"interceptors": [interceptor("github", secretref={})]}, "unknown field `secretref`"),
        (TRIGGERS, TARGET | {"interceptors": [interceptor("cel", filter="bdy.ref")]}, "undeclared reference"),
        (TRIGGERS, TARGET | {"interceptors": [interceptor("slack")]}, "is not supported"),
        (TRIGGERS, TARGET | {"interceptors": [interceptor("git-head", url="/srv/r")]}, "is not https://"),
        (TRIGGERS, {}, "exactly one of ref, spec"),
        (TEMPLATES, {"resourcetemplates": [RUN]}, "is not declared"),
        (BINDINGS, {"params": as_pairs({"a": "$(body.a[)"})}, "is not a JSONPath"),
        (EVENTLISTENERS, {"triggers": [{"triggerRef": "t", "interceptors": []}]}, "cannot be used with triggerRef"),
        (GITPOLLERS, {"url": "/srv/r", "triggers": [TARGET]}, "is not https://"),
        (GITPOLLERS, {"url": "git://h/r", "interval": "0", "triggers": [TARGET]}, "from 1s to 24h"),
        (GITPOLLERS, {"url": "git://h/r", "refs": ["main"], "triggers": [TARGET]}, "refs/heads/"),
    ]:
        with pytest.raises(StatusError, match=text):
            await create(cluster, resource, "x", spec=spec)
    with pytest.raises(ConfigError, match="--insecure"):
        PipelinesConfig(webhook_host="192.0.2.1").webhook_listener()


async def test_a_listener_chooses_no_port_and_obeys_the_port_policy(cluster):
    await grant(cluster)
    own_port = {"kubernetesResource": {"serviceType": "LoadBalancer", "servicePort": 9090}}
    post = await listen(cluster, triggers=[TARGET], resources=own_port)
    assert ":9090/" not in (await reports(cluster, EVENTLISTENERS, "l", "Listening"))["status"]["address"]["url"]
    policy = {"metadata": {"name": "sextant-ports"}, "data": {"namespaces": "blue"}}
    await cluster.client().create(CONFIGMAPS, policy, "kube-system")
    status, answer = await post(b'{"after": "1"}')
    assert status == 403
    assert "an administrator can add it to 'namespaces'" in answer
    await create(cluster, EVENTLISTENERS, "later", spec={"triggers": [TARGET]})
    assert "address" not in (await reports(cluster, EVENTLISTENERS, "later", "PortRefused"))["status"]
    await cluster.client().delete(CONFIGMAPS, "sextant-ports", "kube-system")
    await post(b'{"after": "2"}')
    assert await commits(cluster) == ["2"]


async def test_a_port_in_use_is_the_listeners_problem_alone():
    with socket.create_server(("127.0.0.1", 0)) as taken:
        async with (
            Cluster(ClusterOptions((), scheduler=False)) as cluster,
            controller(cluster, webhook_port=taken.getsockname()[1]),
        ):
            await create(cluster, EVENTLISTENERS, "l", spec={"triggers": [TARGET]})
            await reports(cluster, EVENTLISTENERS, "l", "CannotListen")


async def test_a_poller_delivers_each_new_commit_even_after_a_failure(cluster, tmp_path):
    with serving_git(tmp_path / "repository") as repository:
        repository.password, first = "sesame", repository.commit({})
        login = {"type": "kubernetes.io/basic-auth", "stringData": {"username": "ci", "password": "sesame"}}
        metadata = {"name": "login", "annotations": {"tekton.dev/git-0": f"http://{repository.address}"}}
        await create(cluster, SECRETS, "", metadata=metadata, **login)
        spec = {"url": repository.url, "interval": "1s", "serviceAccountName": "hooks", "triggers": [TARGET]}
        await create(cluster, GITPOLLERS, "p", spec=spec | {"refs": ["refs/heads/main", "refs/tags/v*"]})
        await reports(cluster, GITPOLLERS, "p", "which the egress policy denies")
        await allow(cluster.client(), repository.address)
        await reports(cluster, GITPOLLERS, "p", first)
        second = repository.commit({})
        await reports(cluster, GITPOLLERS, "p", "cannot create resource")
        await grant(cluster)
        git(repository.directory, "branch", "topic")
        git(repository.directory, "tag", "-am", "Release", "v1", first)
        await becomes(lambda: commits(cluster), sorted([first, second]))
        poller = await reports(cluster, GITPOLLERS, "p", "Polled")
        assert poller["status"]["refs"]["refs/heads/main"] == second


EVENT = Event(
    b"", {"ref": "refs/heads/a/b", "n": 3, "items": [{"id": "x"}, {"id": "y"}]}, Headers({"x-git-event": "push"})
)


@pytest.mark.parametrize(
    ("source", "value"),
    [
        ("header.match('X-GIT-Event', 'push') && header['X-Git-Event'][0] == header.canonical('x-git-event')", True),
        ("body.ref.split('/')[2]", "a"),
        ("body.ref.truncate(4) + body.ref.translate('[^a-b]+', '')", "refsaab"),
        ("body.n == 3 && body.n > 2.5", True),
        ("[body.n + 1.0, int(body.n) + 2, body.n / 2.0, body.items[body.n - 2.0].id]", [4, 5, 1.5, "y"]),
        ("""{'b': body.n, 'a': '{"m": 2}'.parseJSON().m * 2.0}.marshalJSON()""", '{"a":4,"b":3}'),
        ("body.items.last().id + body.items.first().marshalJSON().parseJSON().id", "yx"),
    ],
)
def test_expressions(source, value):
    assert expressions.evaluate(source, EVENT, {}) == value


def test_bindings():
    given = {"a": "$(header.X-GIT-EVENT) $(body.n)", "b": "$(body.items[?(@.id=='y')])", "c": "$(body.items[*].id)"}
    template = {"params": [{"name": "d", "default": "none"}]}
    values = templates.bind(
        as_pairs(given | {"d": "$(body.absent)", "e": "$(extensions.e)"}), template, EVENT, {"e": True}
    )
    assert values == {"a": "push 3", "b": '{"id":"y"}', "c": '["x","y"]', "d": "none", "e": "true"}
    with pytest.raises(TriggerError, match=r"the event has no \$\(body.absent\)"):
        templates.bind(as_pairs({"a": "$(body.absent)"}), template, EVENT, {})


def test_values_are_written_as_tekton_writes_them():
    event = Event(b"", {"o": {"b": 2.0, "a": 1e-7}, "message": "use $(TOKEN)"})
    values = templates.bind(as_pairs({"o": "$(body.o)", "m": "$(body.message)", "k": "team"}), {}, event, {})
    template = {"resourcetemplates": [{"x/$(tt.params.k)": ["$(tt.params.o)", "$(tt.params.m) $(params.own)"]}]}
    assert templates.render(template, values) == [{"x/team": ['{"a":1e-7,"b":2}', "use $$(TOKEN) $(params.own)"]}]


async def test_a_login_for_a_host_without_a_scheme_is_for_https_alone(cluster):
    login = {"type": "kubernetes.io/basic-auth", "stringData": {"username": "ci", "password": "sesame"}}
    metadata = {"name": "login", "annotations": {"tekton.dev/git-0": "git.example"}}
    await create(cluster, SECRETS, "", metadata=metadata, **login)
    poller = {"metadata": {"name": "p", "namespace": "default"}, "spec": {"serviceAccountName": "hooks"}}
    remote_of = PipelinesCluster(cluster.client(), {}, Mock()).remote_of
    urls = ("https://git.example/a", "http://git.example/a", "https://git.example.other/a")
    assert [(await remote_of(poller, url)).login for url in urls] == ["ci:sesame", "", ""]


async def test_a_controller_that_does_not_lead_takes_deliveries(cluster):
    async def is_delivered():
        with contextlib.suppress(TransportError):
            return (await client.request("POST", "/default/l", body=b'{"after": "abc"}')).status == 202
        return False

    spec = {"holderIdentity": "another", "leaseDurationSeconds": 3600}
    await cluster.client().create(LEASES, {"metadata": {"name": "sextant-pipelines"}, "spec": spec}, "kube-system")
    await grant(cluster)
    port = free_port()
    client = HttpClient(f"http://127.0.0.1:{port}")
    async with controller(cluster, webhook_port=port, leader_elect=True):
        await listen(cluster, triggers=[TARGET])
        await becomes(is_delivered)
        await client.close()
    assert await commits(cluster) == ["abc"]
