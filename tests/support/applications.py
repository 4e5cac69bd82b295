"""Broken and healthy applications for ``sextant why``, and the builders of their manifests.

The faults are the recurring ones of public troubleshooting guides and threads, rewritten for a busybox image.
"""

from dataclasses import dataclass, field

from sextant._shared.foundation.formats import yamlio
from tests.support.clusters import IMAGE

SERVE = "httpd -f -p 8080 -h /www"
IDLE = "sleep 3600"
PORTS = [{"name": "http", "containerPort": 8080}]


@dataclass
class Application:
    """``expected`` is the first finding's rule and object, and words of its text. ``then`` is applied later."""

    objects: list[dict]
    expected: tuple[str, ...] = ()
    then: list[str] = field(default_factory=list)
    target: str = ""


def obj(kind, name, version="v1", **fields):
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, **fields.pop("metadata", {})}, **fields}


def template(name, script, pod=None, **container):
    main = {"name": name, "image": IMAGE, "command": ["sh", "-c", script], **container}
    spec = {"terminationGracePeriodSeconds": 0, "containers": [main], **(pod or {})}
    return {"metadata": {"labels": {"app": name}}, "spec": spec}


def workload(name="web", script=SERVE, pod=None, *, kind="Deployment", spec=None, **container):
    selector = {"matchLabels": {"app": name}}
    body = {"selector": selector, "template": template(name, script, pod, **container), **(spec or {})}
    return obj(kind, name, "apps/v1", spec=body)


def job(script, spec=None, pod=None):
    pod = {"restartPolicy": "Never", **(pod or {})}
    return obj("Job", "task", "batch/v1", spec={"template": template("task", script, pod), **(spec or {})})


def service(name="web", target=8080, **spec):
    return obj("Service", name, spec={"selector": {"app": name}, "ports": [{"port": 80, "targetPort": target}], **spec})


def client(url, **pod):
    """A client that keeps running and logs its failures."""
    script = "while true; do timeout 5 wget -q -O /dev/null $API_URL && sleep 600; sleep 2; done"
    return workload("client", script, pod, env=[{"name": "API_URL", "value": url}])


def ingress(backend="web", port=80, **spec):
    path = {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": backend, "port": {"number": port}}}}
    rules = [{"host": "shop.test", "http": {"paths": [path]}}]
    return obj("Ingress", "shop", "networking.k8s.io/v1", spec={"ingressClassName": "served", "rules": rules, **spec})


def policy(app, **spec):
    selector = {"matchLabels": {"app": app}}
    return obj("NetworkPolicy", "guard", "networking.k8s.io/v1", spec={"podSelector": selector, **spec})


def claim(**spec):
    base = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    return obj("PersistentVolumeClaim", "data", spec={**base, **spec})


def mounting(source, script=IDLE, path="/data", **container):
    mounts = [{"name": "data", "mountPath": path}]
    return workload("web", script, {"volumes": [{"name": "data", **source}]}, volumeMounts=mounts, **container)


def probe(path="/", port=8080, **more):
    return {"httpGet": {"path": path, "port": port}, "periodSeconds": 3, **more}


def init(script):
    return {"initContainers": [{"name": "prepare", "image": IMAGE, "command": ["sh", "-c", script]}]}


def case(expected, *objects, **more):
    return Application(list(objects), tuple(expected.split(" | ")) if expected else (), **more)


def from_app(name):
    return [{"podSelector": {"matchLabels": {"app": name}}}]


CLAIM = {"persistentVolumeClaim": {"claimName": "data"}}
PASSWORD = [{"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": "db", "key": "password"}}}]
FORBIDDEN = (
    'pods is forbidden: User "system:serviceaccount:rbac:default" cannot list resource "pods" in API group "" '
    'in the namespace "rbac"'
)
RBAC = "rbac.authorization.k8s.io/v1"
APART = yamlio.load("""
podAntiAffinity:
  requiredDuringSchedulingIgnoredDuringExecution:
    - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: web}}}
""")
SHARED = [
    obj("IngressClass", "served", "networking.k8s.io/v1", spec={"controller": "example.com/ingress"}),
    obj(
        "PersistentVolume",
        "small",
        spec={
            "capacity": {"storage": "100Mi"},
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": "manual",
            "hostPath": {"path": "/nonexistent"},
        },
    ),
]

BROKEN = {
    "selector": case(
        "service-selector | service/web | app=webapp | app=web",
        workload(),
        service(selector={"app": "webapp"}),
        client("http://web"),
    ),
    "target-port": case(
        "service-port | service/web | targetPort is 80 | 8080", workload(ports=PORTS), service(target=80)
    ),
    "port-name": case("service-port | service/web | htp", workload(ports=PORTS), service(target="htp")),
    "silent-port": case(
        "service-port | service/web | targetPort is 80 | listen",
        workload(ports=[{"containerPort": 80}]),
        service(target=80),
    ),
    "loopback": case(
        "service-port | service/web | 127.0.0.1 only", workload(script="httpd -f -p 127.0.0.1:8080 -h /www"), service()
    ),
    "client-port": case(
        "client-port | deployment/client | no port 8080", workload(), service(), client("http://web:8080")
    ),
    "host-typo": case(
        "host-name | deployment/client | no Service orders-api | named order-api",
        service("order-api"),
        workload("order-api"),
        client("http://orders-api"),
    ),
    "dns-policy": case(
        "host-name | deployment/client | dnsPolicy",
        workload(),
        service(),
        client("http://web", dnsPolicy="None", dnsConfig={"nameservers": ["127.0.0.1"]}),
    ),
    "ingress-backend": case(
        "route-backend | ingress/shop | web-svc", service(), ingress("web-svc"), workload(spec={"replicas": 0})
    ),
    "ingress-port": case(
        "route-backend | ingress/shop | no port 8080",
        service(),
        ingress(port=8080),
        workload(spec={"replicas": 0}),
        target="http://shop.test/cart",
    ),
    "ingress-class": case(
        "ingress | ingress/shop | kong", service(), ingress(ingressClassName="kong"), workload(spec={"replicas": 0})
    ),
    "no-replicas": case(
        "service-selector | service/web | scaled to 0",
        service(),
        ingress(),
        workload(spec={"replicas": 0}),
        target="http://shop.test/",
    ),
    "policy-port": case(
        "network-policy | networkpolicy/guard | port 8080",
        workload(),
        service(),
        client("http://web"),
        policy("web", ingress=[{"from": from_app("client"), "ports": [{"port": 80}]}]),
    ),
    "policy-egress": case(
        "network-policy | networkpolicy/guard | egress",
        workload(),
        service(),
        client("http://web"),
        policy("client", policyTypes=["Egress"], egress=[{"ports": [{"port": 53, "protocol": "UDP"}]}]),
    ),
    "readiness-path": case(
        "probe | deployment/web | /ready answers 404", workload(readinessProbe=probe("/ready")), service()
    ),
    "readiness-port": case(
        "probe | deployment/web | port 8081", workload(ports=PORTS, readinessProbe=probe(port=8081))
    ),
    "slow-start": case(
        "probe | deployment/web | liveness | startupProbe",
        workload(script=f"sleep 90; {SERVE}", livenessProbe=probe(failureThreshold=2)),
    ),
    "variable": case(
        "crash | deployment/web | DATABASE_URL | DATABASE_URI",
        workload(script="set -u; echo $DATABASE_URL", env=[{"name": "DATABASE_URI", "value": "x"}]),
    ),
    "finishes": case("crash | deployment/web | code 0", workload(script="httpd -p 8080")),
    "read-only": case(
        "crash | deployment/web | readOnlyRootFilesystem",
        workload(script="touch /var/pid", securityContext={"readOnlyRootFilesystem": True}),
    ),
    "hidden-files": case("crash | deployment/web | hides", mounting({"emptyDir": {}}, "cat /www/index.html", "/www")),
    "init-fails": case(
        "crash | deployment/web | init container prepare | no column",
        workload(pod=init("echo 'error: no column x'; exit 3")),
    ),
    "init-waits": case(
        "host-name | deployment/web | no Service mydb", workload(pod=init("until nc -z mydb 5432; do sleep 5; done"))
    ),
    "memory": case(
        "out-of-memory | deployment/web | 16Mi",
        workload(script="exec dd if=/dev/zero of=/dev/null bs=64M count=1", resources={"limits": {"memory": "16Mi"}}),
    ),
    "command": case("container-start | deployment/web | not found", workload(command=["httpd -f"])),
    "not-executable": case(
        "container-start | deployment/web | defaultMode",
        obj("ConfigMap", "run", data={"run": "#!/bin/sh\n"}),
        mounting({"configMap": {"name": "run"}}, command=["/data/run"]),
    ),
    "root": case("container-start | deployment/web | runAsNonRoot", workload(securityContext={"runAsNonRoot": True})),
    "hook": case(
        "container-start | deployment/web | postStart",
        workload(lifecycle={"postStart": {"exec": {"command": ["false"]}}}),
    ),
    "image": case(
        "image-pull | deployment/web | hello:2", workload(image="sextant.local/hello:2", imagePullPolicy="Never")
    ),
    "pull-always": case("image-pull | deployment/web | imagePullPolicy is Always", workload(imagePullPolicy="Always")),
    "secret": case("missing-reference | secret/db | does not exist", workload(env=PASSWORD), service()),
    "secret-key": case(
        "missing-reference | secret/db | no key password | PASSWORD",
        obj("Secret", "db", stringData={"PASSWORD": "hunter2"}),
        workload(env=PASSWORD),
    ),
    "config-volume": case(
        "missing-reference | configmap/app-conf | app-config",
        obj("ConfigMap", "app-config"),
        mounting({"configMap": {"name": "app-conf"}}),
    ),
    "host-path": case(
        "pod-setup | deployment/web | /nonexistent",
        mounting({"hostPath": {"path": "/nonexistent", "type": "Directory"}}),
    ),
    "storage-class": case(
        "volume-claim | persistentvolumeclaim/data | gp2 does not exist", claim(storageClassName="gp2"), mounting(CLAIM)
    ),
    "small-volume": case(
        "volume-claim | persistentvolumeclaim/data | 100Mi", claim(storageClassName="manual"), mounting(CLAIM)
    ),
    "cpu": case(
        "scheduling | deployment/web | insufficient cpu | 500", workload(resources={"requests": {"cpu": "500"}})
    ),
    "node-selector": case("scheduling | deployment/web | disk=ssd", workload(pod={"nodeSelector": {"disk": "ssd"}})),
    "anti-affinity": case(
        "scheduling | deployment/web | anti-affinity", workload(pod={"affinity": APART}, spec={"replicas": 2})
    ),
    "scheduler": case("scheduling | deployment/web | volcano", workload(pod={"schedulerName": "volcano"})),
    "quota": case(
        "pod-creation | resourcequota/team | pods",
        obj("ResourceQuota", "team", spec={"hard": {"pods": "0"}}),
        workload(),
    ),
    "quota-limits": case(
        "pod-creation | deployment/web | must specify limits.cpu",
        obj("ResourceQuota", "team", spec={"hard": {"limits.cpu": "1"}}),
        workload(),
    ),
    "limit-range": case(
        "pod-creation | statefulset/web | LimitRange small",
        obj("LimitRange", "small", spec={"limits": [{"type": "Container", "max": {"memory": "64Mi"}}]}),
        workload(kind="StatefulSet", resources={"limits": {"memory": "1Gi"}}),
    ),
    "restricted": case("pod-creation | deployment/web | Pod Security", workload()),
    "account": case(
        "pod-creation | serviceaccount/deployer | does not exist", job("true", pod={"serviceAccountName": "deployer"})
    ),
    "rbac": case(
        "rbac | serviceaccount/default | list pods | rbac:reader",
        obj("Role", "reader", RBAC, rules=[{"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]}]),
        obj(
            "RoleBinding",
            "reader",
            RBAC,
            roleRef={"apiGroup": RBAC[:-3], "kind": "Role", "name": "reader"},
            subjects=[{"kind": "ServiceAccount", "name": "reader"}],
        ),
        workload(script=f"echo '{FORBIDDEN}'; exit 1"),
    ),
    "job-fails": case(
        "crash | job/task | disk image is malformed",
        job("echo 'Error: disk image is malformed'; exit 1", {"backoffLimit": 0}),
    ),
    "job-deadline": case("job | job/task | activeDeadlineSeconds", job(IDLE, {"activeDeadlineSeconds": 3})),
    "finalizer": case(
        "finalizer | configmap/kept | example.com/cleanup",
        obj("ConfigMap", "kept", metadata={"finalizers": ["example.com/cleanup"]}),
        then=["delete namespace finalizer --wait=false"],
    ),
    "autoscaler": case(
        "autoscaler | horizontalpodautoscaler/web | no cpu request",
        workload(spec={"replicas": 0}),
        obj(
            "HorizontalPodAutoscaler",
            "web",
            "autoscaling/v2",
            spec={"maxReplicas": 2, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}},
        ),
    ),
    "bad-rollout": case(
        "image-pull | deployment/web | hello:1 -> sextant.local/Hello | rollout undo",
        workload(),
        then=["set image deployment/web web=sextant.local/Hello"],
    ),
    "sub-path": case(
        "sub-path | deployment/web | app.conf",
        obj("ConfigMap", "files", data={"app.conf": "a"}),
        workload(
            script=f"cat /app.conf && {IDLE}",
            pod={"volumes": [{"name": "files", "configMap": {"name": "files"}}]},
            volumeMounts=[{"name": "files", "mountPath": "/app.conf", "subPath": "app.cfg"}],
        ),
    ),
    "own-service": case(
        "dependency-cycle | deployment/web | service/web",
        workload(pod=init("until wget -q -T 2 -O- web; do sleep 5; done")),
        service(),
    ),
    "localhost": case(
        "client-address | deployment/client | web:80", workload(), service(), client("http://localhost:8080")
    ),
    "proxy": case(
        "client-address | deployment/client | NO_PROXY",
        workload(),
        service(),
        workload(
            "client",
            "while true; do wget -q -O- http://web; sleep 5; done",
            env=[{"name": "http_proxy", "value": "http://127.0.0.1:3128"}],
        ),
    ),
    "idle-server": case(
        "service-selector | service/web | scaled to 0", workload(spec={"replicas": 0}), service(), client("http://web")
    ),
    "newline": case(
        "logged-error | deployment/web | ends with a newline",
        obj("Secret", "db", stringData={"password": "hunter2\n"}),
        workload(script="while true; do echo 'password authentication failed'; sleep 2; done", env=PASSWORD),
    ),
    "unknown-error": case(
        "logged-error | deployment/web | no table songs | changed deployment/web | TABLE",
        workload(script='while true; do [ "$TABLE" ] && echo "ERROR no table $TABLE"; sleep 2; done'),
        then=["set env deployment/web TABLE=songs"],
    ),
    "env-file": case(
        "env-file | configmap/settings | --from-env-file",
        obj("ConfigMap", "settings", data={"app.env": "DATABASE_URL=postgres://db/shop\nMODE=dev\n"}),
        workload(script="set -u; echo $MODE", envFrom=[{"configMapRef": {"name": "settings"}}]),
    ),
    "line-ends": case(
        "line-ends | configmap/scripts | CRLF",
        obj("ConfigMap", "scripts", data={"run.sh": "#!/bin/sh\r\nsleep 3600\r\n"}),
        mounting({"configMap": {"name": "scripts", "defaultMode": 0o755}}, command=["/data/run.sh"]),
    ),
    "chain": case(
        "missing-reference | secret/db | does not exist",
        workload("db", env=PASSWORD),
        service("db"),
        workload(script="timeout 5 wget -q http://$DB_HOST", env=[{"name": "DB_HOST", "value": "db"}]),
        target="deployment/web",
    ),
}

HEALTHY = {
    "ok-web": case(
        "",
        workload(ports=PORTS, readinessProbe=probe(), livenessProbe=probe(failureThreshold=30)),
        service(target="http"),
        ingress(),
    ),
    "ok-policy": case(
        "",
        workload(),
        service(),
        client("http://web"),
        policy("web", ingress=[{"from": from_app("client"), "ports": [{"port": 8080}]}]),
    ),
    "ok-rollout": case(
        "",
        workload(readinessProbe=probe(initialDelaySeconds=3000)),
        service(),
        then=["set env deployment/web VERSION=2"],
    ),
    "ok-noisy": case("", workload(script="while true; do echo 'ERROR update check failed'; sleep 2; done")),
    "ok-scaled-down": case("", workload(spec={"replicas": 0}), service(), ingress()),
    "ok-job": case("", job("echo 'error count: 0'")),
    "ok-suspended": case(
        "",
        obj(
            "CronJob",
            "nightly",
            "batch/v1",
            spec={"schedule": "0 3 * * *", "suspend": True, "jobTemplate": {"spec": job("true")["spec"]}},
        ),
    ),
    "ok-headless": case("", workload(kind="StatefulSet", spec={"serviceName": "web"}), service(clusterIP="None")),
    "ok-alias": case("", obj("Service", "db", spec={"type": "ExternalName", "externalName": "db.example.com"})),
    "ok-unused-claim": case("", claim()),
    "ok-optional": case("", mounting({"secret": {"secretName": "extra", "optional": True}})),
    "ok-undeclared": case("", workload(ports=[{"containerPort": 9090}]), service()),
    "ok-recovered": case("", mounting({"emptyDir": {}}, f"test -e /data/x && exec {IDLE}; touch /data/x; exit 1")),
}
