"""A chart with hooks and a random password under ``dev``, with the real Helm on a real node."""

import pytest

from tests.e2e.test_e2e_compose_meaning import Folder
from tests.e2e.test_e2e_dev_compose import running
from tests.support.clusters import IMAGE, needs_node, network_namespace
from tests.support.peers import needs_peer

pytestmark = [*needs_node, needs_peer("helm"), pytest.mark.long, pytest.mark.timeout(900)]

TEMPLATE = """\
{{- define "pod" }}
      terminationGracePeriodSeconds: 1
      volumes: [{name: out, hostPath: {path: FOLDER/out, type: DirectoryOrCreate}}]
      containers: [{name: a, image: IMAGE, command: [sh, -c, "{{ . }}"], volumeMounts: [{name: out, mountPath: /out}]}]
{{- end }}
apiVersion: v1
kind: Pod
metadata: {name: prepare, annotations: {helm.sh/hook: pre-install, helm.sh/hook-delete-policy: hook-succeeded}}
spec:
      restartPolicy: Never {{ include "pod" "sleep 3; echo prepare >>/out/log" }}
---
apiVersion: batch/v1
kind: Job
metadata: {name: migrate, annotations: {helm.sh/hook: "pre-install,pre-upgrade", helm.sh/hook-weight: "1"}}
spec:
  template:
    spec:
      restartPolicy: Never {{ include "pod" "echo migrate >>/out/log" }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {{ include "pod" (printf "echo %s >>/out/log; exec sleep 999" (randAlpha 16)) }}
"""


def test_hooks_come_first_and_an_upgrade_keeps_the_password(tmp_path_factory):
    with network_namespace() as prefix, running(tmp_path_factory.mktemp("hooks"), prefix) as cluster:
        template = TEMPLATE.replace("IMAGE", IMAGE).replace("FOLDER", f"{cluster.root}/shop")
        files = {"chart/Chart.yaml": "{apiVersion: v2, name: shop, version: 1.0.0}", "chart/templates/a.yaml": template}
        project = Folder(cluster, "shop", files)
        for _ in range(2):
            project.sextant("dev", "--once", "--yes")
        assert [word if len(word) < 16 else "web" for word in project.lines("log")] == [
            "prepare",
            "migrate",
            "web",
            "migrate",
        ]
