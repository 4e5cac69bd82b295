"""``check_charts.py`` on small charts: one that is awkward for stand-ins, and one with every kind of fault."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.clusters import CHECKOUT, needs_node
from tests.support.peers import needs_peer

pytestmark = [*needs_node, needs_peer("helm"), pytest.mark.long, pytest.mark.timeout(900)]

WIDGETS = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Widget, plural: widgets}
  conversion:
    strategy: Webhook
    webhook: {conversionReviewVersions: [v1], clientConfig: {service: {name: web, namespace: operator}}}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}
  - {name: v2, served: true, storage: false, schema: {openAPIV3Schema: {type: object}}}
"""
OPERATOR = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web, app: web}}
    spec:
      securityContext: {runAsNonRoot: true}
      initContainers:
      - {name: setup, image: registry.invalid/setup}
      - {name: side, image: registry.invalid/side, restartPolicy: Always, startupProbe: {tcpSocket: {port: 1}}}
      containers:
      - name: web
        image: registry.invalid/web
        args: [--serve]
        ports: [{name: https, containerPort: 9443}]
        readinessProbe: {httpGet: {port: https}}
        env: [{name: KEY, valueFrom: {secretKeyRef: {name: from-hook, key: password}}}]
        volumeMounts:
        - {name: tls, mountPath: /bin}
        - {name: state, mountPath: /state, mountPropagation: HostToContainer}
        - {name: elsewhere, mountPath: /elsewhere}
      volumes:
      - {name: tls, secret: {secretName: from-hook}}
      - {name: state, hostPath: {path: /var/lib/{{ .Values.directory }}, type: DirectoryOrCreate}}
      - {name: elsewhere, hostPath: {path: /{{ .Values.directory }}, type: DirectoryOrCreate}}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 443, targetPort: https}]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: everything, annotations: {helm.sh/hook: pre-install}}
webhooks:
- name: everything.example.com
  clientConfig: {service: {name: web, namespace: operator}}
  rules: [{apiGroups: ["*"], apiVersions: ["*"], operations: ["*"], resources: ["*"]}]
  admissionReviewVersions: [v1]
  sideEffects: None
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.silent.example.com}
spec:
  group: silent.example.com
  version: v1
  service: {name: web, namespace: operator}
  insecureSkipTLSVerify: true
  groupPriorityMinimum: 100
  versionPriority: 100
---
{apiVersion: example.com/v2, kind: Widget, metadata: {name: first, finalizers: [example.com/never]}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: certgen, annotations: {helm.sh/hook: pre-install, helm.sh/hook-delete-policy: hook-succeeded}}
rules: [{apiGroups: [""], resources: [secrets], verbs: [create]}]
---
apiVersion: batch/v1
kind: Job
metadata: {name: patch, annotations: {helm.sh/hook: post-install, helm.sh/hook-delete-policy: hook-succeeded}}
spec:
  template:
    spec:
      restartPolicy: Never
      containers: [{name: patch, image: registry.invalid/patch, envFrom: [{secretRef: {name: from-hook}}]}]
"""
FAULTY = """
{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {app.conf: x}}
---
apiVersion: v1
kind: Pod
metadata: {name: shipper}
spec:
  containers:
  - name: main
    image: registry.invalid/shipper
    volumeMounts:
    - {name: logs, mountPath: /logs, readOnly: true}
    - {name: settings, mountPath: /settings}
    - {name: scratch, mountPath: /scratch}
  volumes:
  - {name: logs, hostPath: {path: /var/log/{{ .Values.directory }}, type: DirectoryOrCreate}}
  - {name: settings, configMap: {name: settings}}
  - {name: scratch, emptyDir: {}}
---
apiVersion: v1
kind: Pod
metadata: {name: needy}
spec: {containers: [{name: main, image: registry.invalid/app, envFrom: [{secretRef: {name: absent}}]}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: refused}
spec:
  selector: {matchLabels: {app: refused}}
  template:
    metadata: {labels: {app: refused}}
    spec: {serviceAccountName: nobody, containers: [{name: main, image: registry.invalid/app}]}
---
{apiVersion: v1, kind: Service, metadata: {name: lonely}, spec: {selector: {app: none}, ports: [{port: 80}]}}
"""
DIRECTORY = "made-by-a-chart"


def write_chart(folder, name, files):
    files = {"Chart.yaml": f"{{apiVersion: v2, name: {name}, version: 1.0.0}}", **files}
    for path, text in files.items():
        (folder / name / path).parent.mkdir(parents=True, exist_ok=True)
        (folder / name / path).write_text(text)
    (folder / f"{name}.values.yaml").write_text(f"directory: {DIRECTORY}")


def check(folder, *flags):
    command = [sys.executable, CHECKOUT / "scripts/check/check_charts.py", folder, "--up=--only node", *flags]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def test_hooks_webhooks_and_apis_of_stand_ins_block_nothing(tmp_path):
    write_chart(tmp_path, "operator", {"crds/widgets.yaml": WIDGETS, "templates/all.yaml": OPERATOR})
    done = check(tmp_path)
    assert done.returncode == 0, done.stdout + done.stderr
    assert done.stdout.splitlines()[1].split() == ["operator", "ok", "1/1", "0", "0", "1"]
    assert "placeholder: operator/secret/from-hook" in done.stdout
    assert not [parent for parent in ("/", "/var/lib") if Path(parent, DIRECTORY).exists()]


def test_each_fault_is_reported_with_its_cause(tmp_path):
    write_chart(tmp_path, "faulty", {"templates/all.yaml": FAULTY})
    write_chart(tmp_path / "sources", "unset", {"templates/all.yaml": '{{ required "set a licence" .Values.licence }}'})
    subprocess.run(["helm", "package", tmp_path / "sources/unset", "-d", tmp_path], check=True, capture_output=True)
    done = check(tmp_path, "--timeout=30", "--output=json")
    assert done.returncode == 1, done.stdout + done.stderr
    faulty, unset = json.loads(done.stdout)["charts"]
    assert (faulty["status"], faulty["started_pods"], faulty["pods"]) == ("failed", 1, 2), faulty
    causes = {(problem["kind"], problem["object"]): problem["cause"] for problem in faulty["problems"]}
    expected = {
        ("not-started", "faulty/pod/needy"): "absent",
        ("not-started", "faulty/deployment/refused"): "nobody",
        ("no-endpoints", "faulty/service/lonely"): "app=none",
        ("empty-mount", "faulty/pod/shipper"): f"/logs in container main is empty (hostPath /var/log/{DIRECTORY})",
    }
    assert (causes.keys(), len(faulty["problems"])) == (expected.keys(), 4)
    assert not {key: causes[key] for key, text in expected.items() if text not in causes[key]}
    (problem,) = unset["problems"]
    assert (unset["chart"], problem["kind"], problem["object"]) == ("unset-1.0.0.tgz", "install", "release/unset")
    assert "set a licence" in problem["cause"]


def test_a_folder_without_charts_is_a_usage_error(tmp_path):
    done = check(tmp_path)
    assert (done.returncode, done.stdout) == (2, "")
    assert "no directory with a Chart.yaml" in done.stderr
