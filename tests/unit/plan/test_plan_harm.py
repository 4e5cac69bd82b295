"""Each kind of harm beside its harmless twin, judged on objects alone."""

import pytest

from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.plan.consequences.harm.checks import harms
from sextant._tools.plan.consequences.harm.comparison import Comparison
from tests.support.plans import database, deployment, manifest, service

RBAC = "rbac.authorization.k8s.io/v1"
KINDS = ("Pod", "Service", "Secret", "ConfigMap", "Ingress", "Deployment", "ServiceAccount", "Role", "RoleBinding")
GLOBAL_KINDS = ("ClusterRole", "ClusterRoleBinding", "ValidatingWebhookConfiguration")


def state(manifests):
    """Give each workload one ready pod."""
    objects = {kind: [] for kind in (*KINDS, *GLOBAL_KINDS)}
    for one in manifests:
        metadata = {"namespace": "" if one["kind"] in GLOBAL_KINDS else "default"} | one["metadata"]
        objects.setdefault(one["kind"], []).append(one | {"metadata": metadata})
        if one["kind"] in ("Deployment", "StatefulSet", "DaemonSet"):
            template = one["spec"]["template"]
            owner = {"apiVersion": "apps/v1", "kind": one["kind"], "name": metadata["name"], "controller": True}
            labels = template["metadata"]["labels"] | {"topology.kubernetes.io/zone": "a"}
            own = metadata | {"labels": labels, "ownerReferences": [owner], "uid": metadata["name"]}
            status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
            objects["Pod"].append(manifest("v1", "Pod", "", metadata=own, spec=template["spec"], status=status))
    return Snapshot(0, objects)


def judge(before, after):
    states = state(before), state(after)
    written = {ObjectRef.of(obj) for one in states for found in one.objects.values() for obj in found}
    return [
        f"{'problem' if one.is_certain else 'note'} {one.entry.object}: {one.entry.message} {one.entry.details}"
        for one in harms(Comparison(*states, sorted(written)))
    ]


def app(*args, env=None, pod=None, **container):
    variables = [{"name": name, "value": value} for name, value in (env or {}).items()]
    return deployment("app", 1, {"args": list(args), "env": variables, **container}, **(pod or {}))


def mounting(*args, **mount):
    volumes = [{"name": "config", "configMap": {"name": "config"}}]
    return app(*args, volumeMounts=[{"name": "config", "mountPath": "/etc/app", **mount}], pod={"volumes": volumes})


def storing(**mount):
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    return app(volumeMounts=[{"name": "data", "mountPath": "/data", **mount}], pod={"volumes": volumes})


def config(text, key="a.yaml"):
    return manifest("v1", "ConfigMap", "config", data={key: text})


def secret(**data):
    return manifest("v1", "Secret", "login", data=data)


def ingress(name="shop", backend="db", path="/", **spec):
    paths = [{"path": path, "backend": {"service": {"name": backend, "port": {"number": 80}}}}]
    spec["rules"] = [{"host": "shop.example.com", "http": {"paths": paths}}]
    return manifest("networking.k8s.io/v1", "Ingress", name, spec=spec)


def listening(protocol):
    return app(ports=[{"containerPort": 80, "protocol": protocol}])


def budget(name, selected, track=""):
    labels = {"app": selected} | ({"track": track} if track else {})
    return manifest("policy/v1", "PodDisruptionBudget", name, spec={"selector": {"matchLabels": labels}})


def guarded(name):
    return ingress() | {"metadata": {"name": "shop", "annotations": {"a.test/auth-secret": name}}}


def default_class(name, value):
    metadata = {"name": name, "annotations": {"storageclass.kubernetes.io/is-default-class": value}}
    return manifest("storage.k8s.io/v1", "StorageClass", name, metadata=metadata)


def policy(name, direction, *rules):
    spec = {"podSelector": {"matchLabels": {"app": name}}, "policyTypes": [direction], direction.lower(): list(rules)}
    return manifest("networking.k8s.io/v1", "NetworkPolicy", "limit", spec=spec)


def granted(kind, *verbs, name="read"):
    subjects = [{"kind": "ServiceAccount", "name": "default", "namespace": "default"}]
    return [
        manifest("v1", "ServiceAccount", "default"),
        manifest(RBAC, kind, name, rules=[{"apiGroups": [""], "resources": ["pods"], "verbs": list(verbs)}]),
        manifest(RBAC, f"{kind}Binding", name, roleRef={"kind": kind, "name": name}, subjects=subjects),
    ]


def webhook(name, bundle="Y2E=", port=80):
    client = {"service": {"name": name, "namespace": "default", "port": port}, "caBundle": bundle}
    hooks = [{"name": "check.example.com", "clientConfig": client}]
    return manifest("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", "check", webhooks=hooks)


def certificate(host):
    return manifest("cert-manager.io/v1", "Certificate", "tls", spec={"secretName": "tls", "dnsNames": [host]})


def scraped(port):
    return service("db", ports=[{"port": 80, "name": port}]) | {"metadata": {"name": "db", "labels": {"app": "db"}}}


def postgres(tag, **container):
    return database(container={"image": f"postgres:{tag}", **container})


def probed(port, *args, path="/"):
    ports = [{"name": "http", "containerPort": 80}]
    return app(*args, ports=ports, readinessProbe={"httpGet": {"port": port, "path": path}})


def checked_by(script):
    return app(readinessProbe={"exec": {"command": ["sh", "-c", script]}})


def limited(memory):
    return app(env={"JAVA_OPTS": "-Xmx900m"}, resources={"limits": {"memory": memory}})


def with_secret(*args, mode=0o644, **pod):
    volumes = [{"name": "tls", "secret": {"secretName": "login", "defaultMode": mode}}]
    return app(*args, volumeMounts=[{"name": "tls", "mountPath": "/tls"}], pod={"volumes": volumes, **pod})


def nesting(path):
    workload = mounting()
    mounts = workload["spec"]["template"]["spec"]["containers"][0]["volumeMounts"]
    mounts.append({"name": "config", "mountPath": path, "subPath": "a.yaml"})
    return workload


def erasing(target, preamble=""):
    return database(
        container={"args": [f"{preamble}rm -rf {target}; exec db"], "env": [{"name": "DIR", "value": "/data"}]}
    )


def serving(port, *args):
    return app(*args, ports=[{"containerPort": port}])


def hooked(events):
    return app() | {"metadata": {"name": "app", "annotations": {"helm.sh/hook": events}}}


def with_role(name, role):
    account = manifest("v1", "ServiceAccount", name)
    account["metadata"]["annotations"] = {"eks.amazonaws.com/role-arn": role}
    return [account, app(pod={"serviceAccountName": name})]


DB = [deployment("db"), service("db")]
CLIENT = app(env={"DB_URL": "http://user:correct-horse@db:80"})
ALIAS = service("new", selector={"app": "db"})
MOVED = service("db", ports=[{"port": 81}])
WIDER = service("db", ports=[{"port": 80}, {"port": 81}])
PING = {"livenessProbe": {"exec": {"command": ["sh", "-c", "ping -a $PASSWORD"]}}}
SERVER = deployment("db", volumes=[{"name": "tls", "secret": {"secretName": "tls"}}])
MONITOR = manifest(
    "monitoring.coreos.com/v1",
    "ServiceMonitor",
    "db",
    spec={"selector": {"matchLabels": {"app": "db"}}, "endpoints": [{"port": "http"}]},
)
WATCHING = mounting("--watch")
OPEN = {"ports": [{"port": 80}]}

# What is said: the unchanged objects, and the others before, after a harmful change, and after a harmless one.
CASES = {
    "problem deployment/app: it connects to db:80, but": ([CLIENT], DB, [DB[0], MOVED], [DB[0], WIDER]),
    "problem deployment/app: it connects to db.default.svc, but service/db is deleted": (
        [app("--target=db.default.svc:80")], DB, [], [*DB, ALIAS],
    ),
    "note deployment/app: it connects to db, but": ([app("--db-host=db")], DB, [], [*DB, ALIAS]),
    "there is no Service base": (
        [*DB, ALIAS, WATCHING], config("url: http://db"), config("url: http://base"), config("url: http://new"),
    ),
    "Allow egress to pods app=db of": ([*DB, CLIENT], [], policy("app", "Egress"), policy("app", "Egress", {})),
    "Allow ingress from pods app=app of": ([*DB, CLIENT], [], policy("db", "Ingress"), policy("db", "Ingress", OPEN)),
    "from anywhere on port 81": ([DB[0], WIDER], [], policy("db", "Ingress", OPEN), policy("db", "Ingress", {})),
    "may no longer connect to": (DB, policy("db", "Egress", OPEN), policy("db", "Egress"), policy("db", "Egress", {})),
    "problem deployment/app: subPath a.yaml": (
        [], [mounting(subPath="a.yaml"), config("")], [mounting(subPath="a.yaml"), config("", "b")],
        [mounting(subPath="b"), config("", "b")],
    ),
    "problem ingress/b: it claims": ([ingress()], [], ingress("b", "new"), ingress("b", "new", "/new")),
    "shop.example.com is no longer served": ([], ingress(), [], ingress("renamed")),
    "shop.example.com/a is no longer served": ([], ingress(path="/a"), ingress(path="/b"), ingress()),
    "no tls entry covers": ([], ingress(tls=[{}]), ingress(), ingress(tls=[{"hosts": ["*.example.com"]}])),
    "loses its address": ([], service("db", type="NodePort"), service("db"), service("db", type="LoadBalancer")),
    "deployment/app: loses the right to get/list pods cluster-wide": (
        [app()], granted("ClusterRole", "get", "list"), granted("Role", "get"), granted("ClusterRole", "*", name="b"),
    ),
    "role/read does not exist": ([], [], granted("Role", "get")[::2], granted("Role", "get")),
    "no right to leases": ([], app(), app("--leader-elect"), app("--leader-elect=false")),
    "may only be for db.default.svc": ([*DB, ALIAS], webhook("db"), webhook("new"), webhook("new", "bmV3")),
    "calls port 82": ([DB[0], WIDER], webhook("db"), webhook("db", port=82), webhook("db", port=81)),
    "a name that its certificate lacks": (
        [SERVER, DB[1], webhook("db")], certificate("db.default.svc"), certificate("db"), certificate("*.default.svc"),
    ),
    "it scrapes the port http": ([], [MONITOR, scraped("http")], [MONITOR, scraped("web")], scraped("web")),
    "is not a valid image name": ([], app(), app(image="map[repository:web tag:v1]"), app(image="host:5000/app:2")),
    "names two registries": ([], app(), app(image="docker.io/quay.io/app:1"), app(image="quay.io/app:1")),
    "problem deployment/app: container main: its readinessProbe names": ([], probed(80), probed("web"), probed("http")),
    "asks for HTTP :80/up": ([], probed(80), probed(80, path="/up"), probed(80, "--health=/up", path="/up")),
    "moves to port 81": ([], probed(80, "--listen=:80"), probed(80, "--listen=:81"), probed(80, "--listen=0.0.0.0:80")),
    "its livenessProbe still uses the removed variable PASSWORD": (
        [], app(env={"PASSWORD": "correct-horse"}, **PING), app(**PING), app(env={"PASSWORD": "other"}, **PING),
    ),
    "$(HOST) stays": ([], app(), app("$(HOST)"), app("$(HOST)", env={"HOST": "a"})),
    "loses the flag --peer": ([], app("--peer=a"), app(), app("--member", "a", image="app:2")),
    "empty variable PEERS": ([], app(env={"PEERS": "a"}), app(env={"PEERS": ""}), app(env={"PEERS": "b"})),
    "loses the a.yaml entry b.c": ([WATCHING], config("{a: 1, b: {c: 2}}"), config("a: 1"), config("{a: 2, b.c: 3}")),
    "loses the key a.yaml": ([WATCHING], config("a: 1"), config("a: 1", "b.yaml"), config("a: 2")),
    "may keep using the old a.yaml": ([mounting()], config("a: 1"), config("a: 2"), config("a: 1\n")),
    "next start without the a.yaml entry a": ([mounting()], config("a: 1"), config("b: 1"), config("a: 1\n")),
    "its command still names deployment/a,": (
        [app("kubectl scale deploy a; kubectl -n other get deploy/b; kubectl delete deploy/b")],
        [deployment("a"), deployment("b")], [deployment("b"), deployment("c")], [deployment("a"), deployment("c")],
    ),
    "has no such file": ([config("")], mounting(), mounting("-f", "/etc/app/b"), mounting("-f", "/etc/app/a.yaml")),
    "formatting error": ([], app(), app(env={"PASSWORD": "%!d(string=correct-horse)"}), app(env={"A": "100%!"})),
    "exponent form": ([], app(), app("--size=1.048576e+06"), app("--size=1048576")),
    "not rendered": ([], [], config("a: '{{ .Values.a }}'"), config("a: '{{ .Labels.a }}'")),
    "invalid YAML": ([], [], config("a: 1\n  b: 2"), config("a: 1\n---\na: 2")),
    "gains literal quotes": ([], app("--mode=a"), app('--mode="a"'), app("--mode=b")),
    "are a single argument": ([], app(), app("--a=1- --b=2"), app("--extra=--a --b")),
    "Java heap": ([], limited("1Gi"), limited("800Mi"), limited("2Gi")),
    "no longer resolve": (
        [], app(), app(pod={"hostNetwork": True}),
        app(pod={"hostNetwork": True, "dnsPolicy": "ClusterFirstWithHostNet"}),
    ),
    "major version of postgres from 14.9 to 15.4": ([], postgres("14.9"), postgres("15.4"), postgres("14.10-alpine")),
    "runAsUser from unset to 70": ([], postgres(14), postgres(14, securityContext={"runAsUser": 70}), postgres(14.1)),
    "at /db instead of /data": ([], storing(), storing(mountPath="/db"), storing(mountPath="/data/")),
    "mounts subPath db": ([], storing(), storing(subPath="db"), storing(subPath="")),
    "its serviceName db does not exist": ([], [], database(), [database(), service("db", clusterIP="None")]),
    "its pods' port 80 is UDP": ([service("app")], app(), listening("UDP"), listening("TCP")),
    "several budgets": ([app(), budget("a", "app")], [], budget("b", "app"), budget("b", "app", "canary")),
    "only if a controller sets a/b": ([], app(), app(pod={"readinessGates": [{"conditionType": "a/b"}]}), app()),
    "annotation a.test/auth-secret names": ([secret()], [], guarded("default/logn"), guarded("default/login")),
    "are the default": ([default_class("a", "true")], [], default_class("b", "true"), default_class("b", "")),
    "no other workload runs app": ([], app(), [], deployment("renamed")),
    "still names secret/login": ([app("--certificate=default/login")], secret(), [], secret(a="YQ==")),
    "loses the value of a.yaml": ([], config("a"), config(""), config("b")),
    "hides the image's files": ([config("")], app(), mounting(mountPath="/etc"), mounting()),
    "becomes a directory": ([config("")], mounting(subPath="a.yaml"), mounting(), mounting(subPath="./a.yaml")),
    "its spec is malformed": ([scraped("http")], [], MONITOR | {"spec": {"endpoints": ["http"]}}, MONITOR),
    "it connects to db.default.svc, but": ([app(env={"TOKEN_ISSUER_ADDRESS": "db.default.svc"})], DB, [], [*DB, ALIAS]),
    "password gets a new value": (
        [app(envFrom=[{"secretRef": {"name": "login"}}])], secret(password="YQ=="), secret(password="Yg=="),
        secret(password="YQ==", user="Yg=="),
    ),
    "the flag --port has two values, 81 and 80": (
        [], serving(80, "--port=80", "--port=80"), serving(81, "--port=81", "--port=80"),
        serving(81, "--port=80", "--port=81"),
    ),
    "given again with the old one": ([], app("--a=1", "--a=1"), app("--a=2", "--a=1"), app("--a=1", "--a=2")),
    "still has port 80, but the pod moves to 81": (
        [], serving(80, "--to=http://localhost:80"), serving(81, "--to=http://localhost:80"),
        serving(81, "--to=http://localhost:81"),
    ),
    "taken for the program's name": ([], app(), app(command=["app --serve"]), app(command=["sh", "-c", "app --serve"])),
    "runs only the word after -c": (
        [], app(), app("app", "--serve", command=["sh", "-c"]), app('app "$@"', "--", "a", command=["sh", "-c"]),
    ),
    "an empty argument after the flag --a": ([], app(), app("--a=1", ""), app("--save", "")),
    "the TLS file /tls/tls.crt, from secret/login, is empty": (
        [], app(), [with_secret(), secret(**{"tls.crt": ""})],
        [with_secret(), secret(**{"tls.crt": "YQ==", "ca.crt": ""})],
    ),
    "/tls/a.key, which is on no volume": (
        [secret(**{"a.key": "YQ=="})], app(), app("--a=/tls/a.key"), with_secret("--a=/tls/a.key"),
    ),
    "that file is mounted at /etc/app/a.yaml": (
        [config("")], mounting(), mounting("-f=/a.yaml"), mounting("-f=/b.yaml"),
    ),
    "cannot read Secret login (mode 0o400)": (
        [secret()], with_secret(mode=0o400), with_secret(mode=0o400, securityContext={"runAsUser": 1}),
        with_secret(mode=0o400, securityContext={"runAsUser": 1, "fsGroup": 1}),
    ),
    "inside the read-only volume at /etc/app": ([config("")], mounting(), nesting("/etc/app/b"), nesting("/etc/b")),
    "now starts with the script /etc/app/a.sh": (
        [config("exec app", "a.sh")], mounting(), mounting("sh", "/etc/app/a.sh"), mounting("serve"),
    ),
    "its command names /etc/app/b.sh, but": ([config("")], mounting(), mounting("/etc/app/b.sh 5"), mounting("/b.sh")),
    "can erase the data of claim data": ([], erasing("/tmp/a"), erasing('"${DIR}"/*'), erasing("$DIR/lost+found")),
    "a command that can erase": (
        [], erasing("/tmp/a"), erasing('"$DATA_PATH"', 'DATA_PATH="$DIR/18"\n'), erasing("$TMP", "TMP=$DIR/tmp\n"),
    ),
    "loses the flag -join": (
        [], app("sh", "-c", "exec app -join=a -b=1"), app("sh", "-c", "exec app -b=1"),
        app("sh", "-c", "exec app -b=1 -join=b"),
    ),
    "its readinessProbe has a URL with an unquoted & before b": (
        [], checked_by("true"), checked_by("curl http://$HOST/?a=1&b=2"),
        checked_by("# it's http://$HOST/?a=1&b=2\ncurl \"http://$HOST/?a=1&b=2\" http://$HOST/?a=1\\&b=2"),
    ),
    "is a Helm hook (post-upgrade)": ([], [], hooked("post-install,post-upgrade"), hooked("test")),
    "invalid TOML": ([], [], config("[a]\n[a]", "a.toml"), config("[a]\nb = ${B}", "a.toml")),
    "a continued line that breaks off": ([], [], config("app \\\n\n  --a", "a.sh"), config("app \\\n  --a", "a.sh")),
    "its command begins with a flag": ([], app(), app(command=["--a"]), app("--a")),
    "no shell expands $IP": ([], app(), app("--a=${IP}:80", env={"IP": "a"}), app("--a=$(IP):80", env={"IP": "a"})),
    "the flag --a loses its value": ([], app("--a", "1", "--b=true"), app("--a", "--b"), app("--a=2", "--b")),
    "may be a subcommand": ([], app("serve", "--a"), app("--a"), app("--a", image="app:2")),
    "its data folder /db (flag --data-dir) is on no volume": (
        [], database(), database(container={"args": ["--data-dir=/db"]}),
        database(container={"args": ["--data-dir=/data/db"]}),
    ),
    "may trust only the old name": ([], with_role("a", "x"), with_role("b", "x"), with_role("b", "y")),
}  # fmt: skip


@pytest.mark.parametrize("expected", CASES)
def test_harm_is_named_only_when_it_is_new(expected):
    kept, *variants = CASES[expected]
    before, harmful, harmless = ([*kept, *(one if isinstance(one, list) else [one])] for one in variants)
    said = "\n".join(judge(before, harmful))
    assert expected in said
    assert "correct-horse" not in said
    assert judge(before, harmless) == []
    assert judge(harmful, harmful) == []


def test_a_data_folder_may_be_named_like_a_secret():
    before, after = storing(), storing()
    for workload, folder in ((before, "/data/a"), (after, "/data/b")):
        workload["spec"]["template"]["spec"]["containers"][0]["env"] = [{"name": "TOKEN_DB_DIR", "value": folder}]
    assert "moves its data folder" in str(judge([before], [after]))


@pytest.mark.parametrize(("beside", "is_named"), [("user", True), ("master.crt", False)])
def test_a_key_without_a_certificate_is_a_credential(beside, is_named):
    reader = app(envFrom=[{"secretRef": {"name": "login"}}])
    before, after = ([reader, secret(**{"master.key": value, beside: "YWFh"})] for value in ("YWFh", "YmJi"))
    assert ("master.key gets a new value" in str(judge(before, after))) == is_named


@pytest.mark.parametrize(("name", "is_host"), [("TOKEN_CACHE_HOST", True), ("DB_PASSWORD_USER_SERVICE", False)])
def test_a_host_may_be_named_like_a_secret(name, is_host):
    client = app(f"--{name.lower().replace('_', '-')}=db")
    assert ("it connects to db" in str(judge([client, *DB], [client]))) == is_host


@pytest.mark.parametrize("is_shared", [False, True])
def test_a_renamed_ingress_may_lose_an_address_of_its_own(is_shared):
    status = {"status": {"loadBalancer": {"ingress": [{"ip": "203.0.113.7"}]}}}
    kept = [*DB, *[ingress("other", path="/other") | status] * is_shared]
    said = judge([*kept, ingress("old") | status], [*kept, ingress("new")])
    assert ["may lose 203.0.113.7" in text for text in said] == [True] * (not is_shared)


PG = "/var/lib/postgresql/data"


def server(image="postgres:15", at=PG, volume=None, mount=None, **container):
    volumes = [{"name": "data", **(volume or {"persistentVolumeClaim": {"claimName": "data"}})}]
    mounts = [{"name": "data", "mountPath": at, **(mount or {})}] if at else []
    return app(image=image, volumeMounts=mounts, pod={"volumes": volumes}, **container)


def claim_with(annotations):
    metadata = {"name": "data", "annotations": annotations}
    return manifest("v1", "PersistentVolumeClaim", "data", metadata=metadata, spec={})


LOSSES = {
    "an erasing command": (server(), server(command=["sh", "-c", f"rm -rf {PG}/*; exec postgres"])),
    "an emptyDir": (server(), server(volume={"emptyDir": {}})),
    "no mount": (server("app:1"), server("app:1", at="")),
    "another major version": (server(), server("postgres:17")),
    "a version with another folder": (server(), server("postgres:18", at="/var/lib/postgresql")),
    "a downgrade": (server("mysql:8.4", "/var/lib/mysql"), server("mysql:8.0", "/var/lib/mysql")),
    "a skipped version": (server("mongo:5.0", "/data/db"), server("mongo:7.0", "/data/db")),
    "another layout": (server("bitnami/postgresql:15", "/bitnami/postgresql"), server()),
    "another subPath": (server(), server(mount={"subPath": "pg"})),
    "another data folder": (server(), server(env={"PGDATA": f"{PG}/pgdata"})),
    "a mount beside the data folder": (server(), server(at="/data")),
    "a claim that is a hook": (claim_with({}), claim_with({"helm.sh/hook": "pre-upgrade"})),
}
DOUBTS = {
    "a client's version": (server(at="/backups"), server("postgres:17", at="/backups")),
    "an upgrade in place": (server("mysql:8.0", "/var/lib/mysql"), server("mysql:8.4", "/var/lib/mysql")),
    "a mount that moves with its setting": (server(), server(at="/data", env={"PGDATA": "/data"})),
    "a subPath that becomes a setting": (server(mount={"subPath": "pg"}), server(env={"PGDATA": f"{PG}/pg"})),
    "an unknown program's mount": (server("app:1", "/a"), server("app:1", "/b")),
    "a share": (server(), server(volume={"nfs": {"server": "files", "path": "/"}})),
    "a mount that was only read": (server("app:1", mount={"readOnly": True}), server("app:1", at="")),
    "another user": (server(), server(securityContext={"runAsUser": 1001})),
}


@pytest.mark.parametrize("case", [*LOSSES, *DOUBTS])
def test_a_loss_of_data_is_a_problem_and_a_doubt_is_a_note(case):
    before, after = (LOSSES | DOUBTS)[case]
    said = judge([before], [after])
    assert said
    assert any(text.startswith("problem") for text in said) == (case in LOSSES), said
