"""kube-apiserver's flags and files: audit, encryption at rest, OIDC, priority and fairness, plug-ins."""

import asyncio
import base64
from contextlib import asynccontextmanager
from unittest import mock

import click
import orjson
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.resources import CORE_EVENTS, NAMESPACES, NODES, PODS, SECRETS, SERVICES
from sextant._shared.wire import jws
from sextant._shared.wire.http.messages import Response
from sextant._systems.etcd.engine import RangeRequest
from sextant._systems.etcd.local import local_engine
from sextant._systems.kubernetes.apiserver.audit.log import AuditConfig, AuditLog
from sextant._systems.kubernetes.apiserver.configfiles import read_section
from sextant._systems.kubernetes.apiserver.factory import CompleteApiServer
from sextant._systems.kubernetes.apiserver.flowcontrol.seats import RejectedError, SeatAllocator
from sextant._systems.kubernetes.apiserver.persistence.ciphers import EncryptionConfig
from sextant._systems.kubernetes.apiserver.pki.certificates import new_key
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._tools.cli.kubeapiserver.flags import Flags
from sextant._tools.cli.kubeapiserver.settings import systems
from sextant._tools.testkit.kube_apiserver import SEXTANT, admin_kubeconfig, flags_for, started
from sextant._tools.testkit.ports import free_port
from tests.support.apiservers import CLOCK, https_server

pytestmark = pytest.mark.ci


@asynccontextmanager
async def serving(directory, *flags, **files):
    """The server that these flags make, on an embedded store."""
    pki, port = ClusterPKI(directory / "pki", CLOCK), free_port()
    for name, document in files.items():
        (directory / name).write_bytes(orjson.dumps(document))
    given = [*flags_for(pki, port, "unused"), *flags, *(f"--{name}={directory / name}" for name in files)]
    engine = local_engine(directory / "store", CLOCK)
    server = CompleteApiServer(systems(Flags(given))["apiserver"], engine)
    async with running({"store": engine, "apiserver": server}, {"apiserver": ["store"]}):
        client = connect(admin_kubeconfig(pki, port).client_config())
        try:
            yield client, engine
        finally:
            await client.close()


def pod(name, container=None, **spec):
    return {
        "metadata": {"name": name},
        "spec": {"containers": [{"name": "c", "image": "i", **(container or {})}], **spec},
    }


@pytest.mark.ci
async def test_the_program_serves_on_the_program_etcd(tmp_path):
    async with started(SEXTANT, tmp_path, "--service-cluster-ip-range", "10.7.0.0/24", "--profiling") as server:
        assert (await server.client.get(SERVICES, "kubernetes", "default"))["spec"]["clusterIP"] == "10.7.0.1"
    assert "--profiling=true has no effect" in (tmp_path / "kube-apiserver.log").read_text()


@pytest.mark.parametrize(
    ("flag", "message"),
    [
        ("--audit-webhook-config-file=x", "unknown flag: --audit-webhook-config-file"),
        ("--etcd-prefix=/other", "want /registry"),
        ("--authorization-mode=Webhook", "want some of"),
        ("--secure-port=0", "between 1 and 65535"),
        ("--client-ca-file=absent", 'for "--client-ca-file" flag: .*No such file'),
        ("--oidc-client-id=a", "--oidc-issuer-url must be specified"),
        ("--oidc-groups-claim=teams", "--oidc-issuer-url, --oidc-client-id must be specified"),
        ("--event-ttl=-1h", "can not be negative"),
        ("--request-timeout=soon", "is not a duration"),
    ],
)
def test_what_cannot_be_obeyed_is_refused(tmp_path, flag, message):
    with pytest.raises(click.ClickException, match=message):
        systems(Flags([*flags_for(ClusterPKI(tmp_path, CLOCK), 1, "unused"), flag]))


@pytest.mark.parametrize(("ttl", "granted"), [("10s", 10), ("72h", 72 * 3600 + 60), ("0", None)])
async def test_events_are_kept_as_long_as_the_flag_says(tmp_path, ttl, granted):
    async with serving(tmp_path, f"--event-ttl={ttl}") as (client, engine):
        event = {"metadata": {"name": "e"}, "involvedObject": {"kind": "Pod", "name": "p", "namespace": "default"}}
        await client.create(CORE_EVENTS, event, "default")
        lease = (await engine.range(RangeRequest(b"/registry/events/default/e"))).kvs[0].lease
        assert ((await engine.lease_time_to_live(lease)).granted_ttl if lease else None) == granted


async def test_requests_and_watches_end_when_the_flags_say(tmp_path):
    async def never(*_):
        await asyncio.Event().wait()

    async with serving(tmp_path, "--request-timeout=100ms", "--min-request-timeout=1") as (client, engine):
        async with asyncio.timeout(30):
            watch = await client.transport.request("GET", f"{PODS.path()}?watch=true")
            with mock.patch.object(engine, "range", never):
                stalled = await client.transport.request("GET", f"{PODS.path('default')}/p")
    assert (watch.status, stalled.status) == (200, 504)


def test_a_timeout_of_zero_gives_the_default_and_a_warning(tmp_path, caplog):
    flags = ["--request-timeout=0", "--min-request-timeout=0"]
    core = systems(Flags([*flags_for(ClusterPKI(tmp_path, CLOCK), 1, "unused"), *flags]))["apiserver"].core
    assert (core.request_timeout_seconds, core.min_watch_seconds) == (60, 1800)
    assert "--request-timeout=0 has no effect" in caplog.text
    assert "--min-request-timeout=0 has no effect" in caplog.text


def test_limits_of_concurrency_are_obeyed(tmp_path):
    flags = ["--http2-max-streams-per-connection=1000", "--enable-priority-and-fairness=false"]
    config = systems(Flags([*flags_for(ClusterPKI(tmp_path, CLOCK), 1, "unused"), *flags]))["apiserver"]
    assert config.core.limits.h2.concurrent_streams == 1000
    assert (config.edges.seats, config.edges.max_in_flight) == (0, (400, 200))


async def test_the_audit_log_follows_its_policy(tmp_path):
    rules = [
        {"level": "None", "nonResourceURLs": ["/ready*"]},
        {"level": "Metadata", "resources": [{"resources": ["secrets"]}]},
        {"level": "RequestResponse"},
    ]
    policy = {"kind": "Policy", "omitStages": ["RequestReceived"], "omitManagedFields": True, "rules": rules}
    log = tmp_path / "audit.log"
    async with serving(tmp_path, f"--audit-log-path={log}", audit_policy_file=policy) as (client, _):
        await client.request("GET", "/readyz")
        await client.create(SECRETS, {"metadata": {"name": "s"}, "stringData": {"k": "hidden"}}, "default")
        await client.patch(NAMESPACES, "default", {"metadata": {"labels": {"a": "b"}}})
        reply = await client.transport.request("GET", PODS.path(), headers=[("impersonate-user", "guest")])
        await (await client.watch(PODS)).close()
    secret, patch, refused, *watch = map(orjson.loads, log.read_bytes().splitlines())
    assert (secret["objectRef"]["name"], secret["sourceIPs"]) == ("s", ["127.0.0.1"])
    assert not {"requestObject", "responseObject"} & secret.keys()
    assert patch["requestObject"] == {"metadata": {"labels": {"a": "b"}}}
    assert "managedFields" not in patch["responseObject"]["metadata"]
    assert (refused["user"]["username"], refused["impersonatedUser"]["username"]) == ("kubernetes-admin", "guest")
    assert (refused["auditID"], refused["responseStatus"]["reason"]) == (reply.headers.get("audit-id"), "Forbidden")
    assert reply.headers.get("x-kubernetes-pf-flowschema-uid")
    assert [one["stage"] for one in watch] == ["ResponseStarted", "ResponseComplete"]
    assert log.stat().st_mode & 0o777 == 0o600


def test_the_audit_log_keeps_its_newest_backups(tmp_path):
    log = AuditLog(AuditConfig(None, tmp_path / "a.log", max_bytes=2, max_backups=2), CLOCK)
    for number in range(7):
        log.write(b"%d" % number)
    log.close()
    assert [file.read_text() for file in sorted(tmp_path.iterdir())] == ["23", "45", "6"]


async def test_a_key_is_rotated_by_writing_secrets_back_unchanged(tmp_path):
    def encrypted(*names):
        providers = [
            {
                one: {}
                if one == "identity"
                else {"keys": [{"name": "k", "secret": base64.b64encode(one.encode() * 4).decode()}]}
            }
            for one in names
        ]
        file = {"kind": "EncryptionConfiguration", "resources": [{"resources": ["secrets"], "providers": providers}]}
        return serving(tmp_path, encryption_provider_config=file)

    async with encrypted("aescbc") as (client, engine):
        made = await client.create(SECRETS, {"metadata": {"name": "s"}, "data": {"k": "aGlkZGVu"}}, "default")
        stored = (await engine.range(RangeRequest(b"/registry/secrets/default/s"))).kvs[0].value
        assert stored.startswith(b"k8s:enc:aescbc:v1:k:")
        assert b"aGlkZGVu" not in stored
    async with encrypted("aesgcm") as (client, _):
        with pytest.raises(StatusError, match="no configured provider can read it"):
            await client.list(SECRETS)
        await client.list(PODS)
    async with encrypted("aesgcm", "aescbc") as (client, _):
        rotated = await client.update(SECRETS, made)
        assert made != rotated == await client.update(SECRETS, rotated)
    async with encrypted("aesgcm") as (client, _):
        assert (await client.list(SECRETS))["items"] == [rotated]
    async with serving(tmp_path) as (client, _):
        for read in (client.list, lambda kind: client.get(kind, "s", "default")):
            with pytest.raises(StatusError, match="a key that is not configured"):
                await read(SECRETS)
    async with encrypted("identity", "aesgcm") as (client, _):
        plain = await client.update(SECRETS, rotated)
    async with serving(tmp_path) as (client, _):
        assert (await client.list(SECRETS))["items"] == [plain]


@pytest.mark.parametrize("wildcard", ["*.*", "*."])
def test_a_resource_behind_its_wildcard_is_refused(wildcard):
    entries = [{"resources": [name], "providers": [{"identity": {}}]} for name in ("secrets", wildcard)]
    read_section({"resources": entries}, EncryptionConfig, "file")
    with pytest.raises(ConfigError, match='"secrets" is masked by earlier rule'):
        read_section({"resources": entries[::-1]}, EncryptionConfig, "file")


@pytest.mark.parametrize("by_file", [False, True])
async def test_tokens_of_an_openid_issuer(tmp_path, by_file):
    async def provider(request):
        keys = jws.key_set({"k": key.public_key()})
        found = keys if request.path == "/keys" else {"issuer": issuer.url, "jwks_uri": f"{issuer.url}/keys"}
        return Response(body=orjson.dumps(found))

    async def user(signer, audiences=(), **changed):
        claims = {"iss": issuer.url, "aud": "k8s", "exp": CLOCK.now() + 600, "sub": "u", "teams": "t", "hd": "x"}
        review = {"spec": {"token": jws.sign(claims | changed, signer), "audiences": audiences}}
        return (await client.call("POST", "/apis/authentication.k8s.io/v1/tokenreviews", body=review))["status"]["user"]

    key = rsa.generate_private_key(65537, 2048)
    async with https_server(tmp_path, provider) as issuer:
        flags = [f"--oidc-issuer-url={issuer.url}", "--oidc-client-id=k8s", f"--oidc-ca-file={tmp_path}/served/ca.crt"]
        flags += ["--oidc-username-prefix=o:", "--oidc-groups-claim=teams", "--oidc-required-claim=hd=x"]
        jwt = {
            "issuer": {"url": issuer.url, "audiences": ["k8s"], "certificateAuthority": issuer.authority.decode()},
            "claimMappings": {
                "username": {"expression": "'o:' + claims.sub"},
                "groups": {"claim": "teams", "prefix": ""},
            },
            "claimValidationRules": [{"expression": "claims.hd == 'x'"}],
            "userValidationRules": [{"expression": "user.username != 'o:'"}],
        }
        file = {"kind": "AuthenticationConfiguration", "jwt": [jwt]}
        async with (
            serving(tmp_path, authentication_config=file) if by_file else serving(tmp_path, *flags) as (client, _)
        ):
            assert await user(key) == {"username": "o:u", "groups": ["t", "system:authenticated"]}
            assert await user(new_key()) == await user(key, ["a-vault"]) == {}
            for name, value in {"exp": 1, "nbf": 2**40, "aud": "other", "hd": "y", "sub": "", "teams": 5}.items():
                assert await user(key, **{name: value}) == {}


async def test_a_flood_waits_behind_itself():
    clock, served = VirtualClock(), []
    seats, queuing = SeatAllocator(1, clock), {"queues": 64, "handSize": 1, "queueLengthLimit": 3}
    seats.configure({"a": {"limited": {"nominalConcurrencyShares": 1, "limitResponse": {"queuing": queuing}}}})
    level = seats.levels["a"]

    async def ask(flow):
        try:
            await seats.take(level, flow)
            served.append(flow)
        except RejectedError as error:
            served.append(str(error))

    asking = asyncio.gather(*map(ask, ["flood"] * 5 + ["calm"]))
    for _ in range(2):
        await clock.advance(1)
        seats.release(level)
    await clock.advance(1)
    await clock.advance(20)
    await asking
    assert served == ["flood", "queue-full", "flood", "calm", "time-out", "time-out"]
    assert (level.taken, level.queues) == (1, {})


async def test_a_level_borrows_only_what_others_lend():
    seats = SeatAllocator(8, CLOCK)
    seats.configure({name: {"limited": {"nominalConcurrencyShares": 1, "lendablePercent": 50}} for name in "ab"})
    for name, count in (("a", 6), ("b", 4)):
        for _ in range(count):
            await seats.take(seats.levels[name], "")
        with pytest.raises(RejectedError):
            await seats.take(seats.levels[name], "")


async def test_image_volumes_are_always_pulled_too(tmp_path):
    async with serving(tmp_path, "--enable-admission-plugins=AlwaysPullImages") as (client, _):
        volumes = [{"name": "a", "emptyDir": {}}, {"name": "b", "image": {"reference": "i:1", "pullPolicy": "Never"}}]
        made = await client.create(PODS, pod("p", volumes=volumes), "default")
        assert made["spec"]["volumes"][1]["image"]["pullPolicy"] == "Always"


async def test_pod_security_and_the_plugins_that_flags_enable(tmp_path):
    enabled = "AlwaysPullImages,PodNodeSelector,DenyServiceExternalIPs,OwnerReferencesPermissionEnforcement"
    async with serving(tmp_path, f"--enable-admission-plugins={enabled}", "--allow-privileged=false") as (client, _):
        zone = {"topology.kubernetes.io/zone": "z"}
        await client.create(NODES, {"metadata": {"name": "n", "labels": zone}})
        made = await client.create(PODS, pod("old", {"image": "i:1"}, hostPID=True, nodeName="n"), "default")
        assert (made["metadata"]["labels"], made["spec"]["containers"][0]["imagePullPolicy"]) == (zone, "Always")
        with pytest.raises(StatusError, match="disallowed by cluster policy"):
            await client.create(PODS, pod("p", {"securityContext": {"privileged": True}}), "default")
        metadata = {
            "labels": {"pod-security.kubernetes.io/enforce": "baseline"},
            "annotations": {"scheduler.alpha.kubernetes.io/node-selector": "pool=a"},
        }
        body = orjson.dumps({"metadata": {"name": "default", **metadata}})
        assert (
            "old: host namespaces"
            in (await client.request("PUT", NAMESPACES.path("", "default"), body=body)).headers.get_all("warning")[1]
        )
        await client.list(NAMESPACES)
        assert (await client.create(PODS, pod("fine"), "default"))["spec"]["nodeSelector"] == {"pool": "a"}
        for kind, obj, message in (
            (PODS, pod("p", hostPID=True), r'violates PodSecurity "baseline:latest": host namespaces \(hostPID=true\)'),
            (PODS, pod("p", nodeSelector={"pool": "b"}), "conflicts with its namespace"),
            (
                SERVICES,
                {"metadata": {"name": "s"}, "spec": {"ports": [{"port": 1}], "externalIPs": ["192.0.2.1"]}},
                "denied",
            ),
        ):
            with pytest.raises(StatusError, match=message):
                await client.create(kind, obj, "default")


async def test_a_resize_needs_a_node_with_the_feature_and_the_room(tmp_path):
    def first(cpu):
        return [{"name": "first", "image": "i", "resources": {"requests": {"cpu": cpu}}}]

    async def resize(name, cpu):
        body = pod(name, initContainers=first(cpu), nodeName=name)
        return await client.call("PUT", f"{PODS.path('default', name)}/resize", body=body)

    feature = "InPlacePodVerticalScalingInitContainers"
    async with serving(tmp_path) as (client, _):
        for name, features in (("old", []), ("new", [feature])):
            status = {"declaredFeatures": features, "allocatable": {"cpu": "2"}}
            await client.create(NODES, {"metadata": {"name": name}, "status": status})
            await client.create(PODS, pod(name, initContainers=first("1"), nodeName=name), "default")
        with pytest.raises(StatusError, match=f'requires features {feature} which are not available on node "old"'):
            await resize("old", "2")
        with pytest.raises(StatusError, match="cpu, requested: 3000, allocatable: 2000"):
            await resize("new", "3")
        assert (await resize("new", "2"))["spec"]["initContainers"][0]["resources"] == {"requests": {"cpu": "2"}}


async def test_what_passes_through_a_proxy_stays_out_of_the_audit_log(tmp_path):
    async def kubelet(request):
        return Response(body=await request.body(100))

    log, policy = tmp_path / "audit.log", {"kind": "Policy", "rules": [{"level": "RequestResponse"}]}
    async with (
        https_server(tmp_path, kubelet) as node,
        serving(tmp_path, f"--audit-log-path={log}", audit_policy_file=policy) as (client, _),
    ):
        status = {
            "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": node.port}},
        }
        await client.create(NODES, {"metadata": {"name": "n"}, "status": status})
        assert await client.call("POST", "/api/v1/nodes/n/proxy/login", body={"a": "hidden"}) == {"a": "hidden"}
    assert "proxy/login" in log.read_text()
    assert "hidden" not in log.read_text()
