"""What `kubectl get` shows, kind by kind."""

import pytest

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.gvk import GroupVersionKind
from sextant._shared.kube.kinds import printers
from sextant._shared.kube.kinds.kinds import catalog

NOW = 1_800_000_000.0


def at(seconds_ago):
    return meta.rfc3339(NOW - seconds_ago)


def shown(api_version, kind, obj, *, wide=False):
    gvk = GroupVersionKind.of(api_version, kind)
    obj = {"apiVersion": api_version, "kind": kind, **obj}
    obj["metadata"] = {"name": "x", "creationTimestamp": at(90), **obj.get("metadata", {})}
    cells = printers.row(gvk, obj, NOW)
    columns = printers.columns(gvk)
    assert len(cells) == len(columns)
    return {c.name: cell for c, cell in zip(columns, cells, strict=True) if wide or c.priority == 0}


def waiting(reason):
    return {"state": {"waiting": {"reason": reason}}}


def running(**extra):
    return {"state": {"running": {}}, "ready": True, **extra}


def terminated(code=0, **extra):
    return {"state": {"terminated": {"exitCode": code, **extra}}}


def pod(status, *, init=(), containers=1, **metadata):
    spec = {
        "initContainers": [{"name": f"i{n}", **c} for n, c in enumerate(init)],
        "containers": [{"name": f"c{n}"} for n in range(containers)],
    }
    for key, prefix in (("initContainerStatuses", "i"), ("containerStatuses", "c")):
        status[key] = [{"name": f"{prefix}{n}", **entry} for n, entry in enumerate(status.get(key, ()))]
    return {"metadata": metadata, "spec": spec, "status": status}


READY = {"conditions": [{"type": "Ready", "status": "True"}, {"type": "Initialized", "status": "True"}]}
POD_CASES = [
    (pod({"phase": "Pending"}), "0/1", "Pending"),
    (pod({"phase": "Running", "containerStatuses": [running()]}), "1/1", "Running"),
    (pod({"phase": "Pending", "containerStatuses": [waiting("ContainerCreating")]}), "0/1", "ContainerCreating"),
    (pod({"phase": "Running", "containerStatuses": [waiting("CrashLoopBackOff")]}), "0/1", "CrashLoopBackOff"),
    (pod({"phase": "Succeeded", "containerStatuses": [terminated(reason="Completed")]}), "0/1", "Completed"),
    (pod({"phase": "Failed", "containerStatuses": [terminated(1, reason="Error")]}), "0/1", "Error"),
    (pod({"phase": "Failed", "containerStatuses": [terminated(3)]}), "0/1", "ExitCode:3"),
    (pod({"phase": "Failed", "containerStatuses": [terminated(137, signal=9)]}), "0/1", "Signal:9"),
    (pod({"phase": "Failed", "reason": "Evicted"}), "0/1", "Evicted"),
    (
        pod(
            {"phase": "Running", **READY, "containerStatuses": [terminated(reason="Completed"), running()]},
            containers=2,
        ),
        "1/2",
        "Running",
    ),
    (
        pod({"phase": "Running", "containerStatuses": [terminated(reason="Completed"), running()]}, containers=2),
        "1/2",
        "NotReady",
    ),
    (
        pod({"phase": "Pending", "initContainerStatuses": [terminated(), running()]}, init=({}, {})),
        "0/1",
        "Init:1/2",
    ),
    (
        pod({"phase": "Pending", "initContainerStatuses": [waiting("CrashLoopBackOff")]}, init=({},)),
        "0/1",
        "Init:CrashLoopBackOff",
    ),
    (
        pod({"phase": "Pending", "initContainerStatuses": [waiting("PodInitializing")]}, init=({},)),
        "0/1",
        "Init:0/1",
    ),
    (pod({"phase": "Pending", "initContainerStatuses": [terminated(2)]}, init=({},)), "0/1", "Init:ExitCode:2"),
    (
        pod(
            {"phase": "Running", "initContainerStatuses": [running(started=True)], "containerStatuses": [running()]},
            init=({"restartPolicy": "Always"},),
        ),
        "2/2",
        "Running",
    ),
    (
        pod({"phase": "Running", "containerStatuses": [running()]}, deletionTimestamp=at(1)),
        "1/1",
        "Terminating",
    ),
    (
        pod({"phase": "Succeeded", "containerStatuses": [terminated(reason="Completed")]}, deletionTimestamp=at(1)),
        "0/1",
        "Completed",
    ),
    (
        pod({"phase": "Running", "reason": "NodeLost", "containerStatuses": [running()]}, deletionTimestamp=at(1)),
        "1/1",
        "Unknown",
    ),
    (
        pod({"phase": "Pending", "conditions": [{"type": "PodScheduled", "reason": "SchedulingGated"}]}),
        "0/1",
        "SchedulingGated",
    ),
]


@pytest.mark.parametrize(("obj", "ready", "status"), POD_CASES)
def test_pod_ready_and_status(obj, ready, status):
    row = shown("v1", "Pod", obj)
    assert (row["Ready"], row["Status"]) == (ready, status)


def test_pod_restarts_and_wide_columns():
    status = {
        "phase": "Running",
        "podIPs": [{"ip": "10.0.0.7"}],
        "containerStatuses": [running(restartCount=2, lastState={"terminated": {"finishedAt": at(300)}})],
    }
    obj = pod(status)
    obj["spec"]["nodeName"] = "n1"
    assert shown("v1", "Pod", obj, wide=True) == {
        "Name": "x",
        "Ready": "1/1",
        "Status": "Running",
        "Restarts": "2 (5m ago)",
        "Age": "90s",
        "IP": "10.0.0.7",
        "Node": "n1",
        "Nominated Node": "<none>",
        "Readiness Gates": "<none>",
    }


TEMPLATE = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i:1"}]}}
SELECTOR = {"matchLabels": {"a": "b"}}
CASES = [
    (
        "apps/v1",
        "Deployment",
        {
            "spec": {"replicas": 3, "selector": SELECTOR, "template": TEMPLATE},
            "status": {"readyReplicas": 2, "updatedReplicas": 3, "availableReplicas": 2},
        },
        {"Ready": "2/3", "Up-to-date": 3, "Available": 2, "Containers": "c", "Images": "i:1", "Selector": "a=b"},
    ),
    (
        "apps/v1",
        "ReplicaSet",
        {"spec": {"replicas": 3, "selector": SELECTOR, "template": TEMPLATE}, "status": {"replicas": 2}},
        {"Desired": 3, "Current": 2, "Ready": 0},
    ),
    ("apps/v1", "StatefulSet", {"spec": {"replicas": 3}, "status": {"readyReplicas": 1}}, {"Ready": "1/3"}),
    (
        "apps/v1",
        "DaemonSet",
        {"spec": {"template": TEMPLATE}, "status": {"desiredNumberScheduled": 2, "numberReady": 1}},
        {"Desired": 2, "Current": 0, "Ready": 1, "Node Selector": "<none>"},
    ),
    (
        "batch/v1",
        "Job",
        {
            "spec": {"completions": 2, "parallelism": 1},
            "status": {"succeeded": 1, "startTime": at(60)},
        },
        {"Status": "Running", "Completions": "1/2", "Duration": "60s"},
    ),
    (
        "batch/v1",
        "Job",
        {
            "spec": {"parallelism": 3},
            "status": {
                "startTime": at(60),
                "completionTime": at(20),
                "conditions": [{"type": "Complete", "status": "True"}],
            },
        },
        {"Status": "Complete", "Completions": "0/1 of 3", "Duration": "40s"},
    ),
    (
        "batch/v1",
        "CronJob",
        {"spec": {"schedule": "* * * * *", "suspend": False}, "status": {"active": [{}], "lastScheduleTime": at(30)}},
        {"Schedule": "* * * * *", "Timezone": "<none>", "Suspend": "False", "Active": 1, "Last Schedule": "30s"},
    ),
    (
        "v1",
        "Service",
        {
            "spec": {
                "type": "NodePort",
                "clusterIP": "10.96.0.1",
                "ports": [{"port": 80, "nodePort": 30080, "protocol": "TCP"}, {"port": 53, "protocol": "UDP"}],
                "selector": {"a": "b"},
            }
        },
        {"Type": "NodePort", "Cluster-IP": "10.96.0.1", "External-IP": "<none>", "Port(s)": "80:30080/TCP,53/UDP"},
    ),
    ("v1", "Service", {"spec": {"type": "LoadBalancer"}}, {"External-IP": "<pending>", "Port(s)": "<none>"}),
    ("v1", "Service", {"spec": {"type": "ExternalName", "externalName": "a.b"}}, {"External-IP": "a.b"}),
    (
        "v1",
        "Endpoints",
        {"subsets": [{"addresses": [{"ip": f"10.0.0.{n}"} for n in range(5)], "ports": [{"port": 80}]}]},
        {"Endpoints": "10.0.0.0:80,10.0.0.1:80,10.0.0.2:80 + 2 more..."},
    ),
    (
        "discovery.k8s.io/v1",
        "EndpointSlice",
        {"addressType": "IPv4", "ports": [{"port": 80}], "endpoints": [{"addresses": ["10.0.0.1"]}]},
        {"AddressType": "IPv4", "Ports": "80", "Endpoints": "10.0.0.1"},
    ),
    (
        "networking.k8s.io/v1",
        "Ingress",
        {
            "spec": {"rules": [{"host": "a.b"}], "tls": [{}]},
            "status": {"loadBalancer": {"ingress": [{"ip": "1.2.3.4"}]}},
        },
        {"Class": "<none>", "Hosts": "a.b", "Address": "1.2.3.4", "Ports": "80, 443"},
    ),
    (
        "v1",
        "Node",
        {
            "metadata": {"labels": {"node-role.kubernetes.io/control-plane": "", "kubernetes.io/role": "w"}},
            "spec": {"unschedulable": True},
            "status": {
                "conditions": [{"type": "Ready", "status": "True"}],
                "addresses": [{"type": "InternalIP", "address": "10.0.0.1"}],
                "nodeInfo": {"kubeletVersion": "v1.37.0"},
            },
        },
        {
            "Status": "Ready,SchedulingDisabled",
            "Roles": "control-plane,w",
            "Version": "v1.37.0",
            "Internal-IP": "10.0.0.1",
            "External-IP": "<none>",
            "OS-Image": "<unknown>",
        },
    ),
    ("v1", "Node", {}, {"Status": "Unknown", "Roles": "<none>"}),
    (
        "v1",
        "Event",
        {
            "involvedObject": {"kind": "Pod", "name": "p"},
            "lastTimestamp": at(5),
            "firstTimestamp": at(60),
            "count": 4,
            "type": "Normal",
            "reason": "Pulled",
            "message": "done\n",
            "source": {"component": "kubelet", "host": "n1"},
        },
        {
            "Last Seen": "5s",
            "Type": "Normal",
            "Reason": "Pulled",
            "Object": "pod/p",
            "Subobject": "",
            "Source": "kubelet, n1",
            "Message": "done",
            "First Seen": "60s",
            "Count": 4,
        },
    ),
    ("v1", "Secret", {"type": "Opaque", "data": {"a": ""}}, {"Type": "Opaque", "Data": 1}),
    ("v1", "ConfigMap", {"data": {"a": ""}, "binaryData": {"b": ""}}, {"Data": 2}),
    (
        "v1",
        "ResourceQuota",
        {"spec": {"hard": {"pods": "4", "limits.cpu": "2"}}, "status": {"used": {"pods": "1"}}},
        {"Request": "pods: 1/4", "Limit": "limits.cpu: 0/2"},
    ),
    (
        "v1",
        "PersistentVolumeClaim",
        {
            "spec": {"volumeName": "pv1", "storageClassName": "fast", "volumeMode": "Filesystem"},
            "status": {"phase": "Bound", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}},
        },
        {"Status": "Bound", "Volume": "pv1", "Capacity": "1Gi", "Access Modes": "RWO", "StorageClass": "fast"},
    ),
    (
        "v1",
        "PersistentVolume",
        {"spec": {"capacity": {"storage": "1Gi"}, "claimRef": {"namespace": "n", "name": "c"}}},
        {"Capacity": "1Gi", "Claim": "n/c", "VolumeAttributesClass": "<unset>"},
    ),
    (
        "storage.k8s.io/v1",
        "StorageClass",
        {"metadata": {"annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}, "provisioner": "p"},
        {"Name": "x (default)", "ReclaimPolicy": "Delete", "AllowVolumeExpansion": False},
    ),
    ("v1", "ServiceAccount", {"secrets": [{"name": "s"}]}, {"Name": "x", "Age": "90s"}),
    (
        "certificates.k8s.io/v1",
        "PodCertificateRequest",
        {"spec": {"podName": "p"}, "status": {"conditions": [{"type": "Issued", "status": "True"}]}},
        {"PodName": "p", "State": "Issued", "UnverifiedUserAnnotations": "<none>"},
    ),
    (
        "storagemigration.k8s.io/v1",
        "StorageVersionMigration",
        {"spec": {"resource": {"group": "apps", "resource": "deployments"}}},
        {"Resource": "deployments.apps", "Status": "Unknown"},
    ),
    (
        "resource.k8s.io/v1",
        "DeviceTaintRule",
        {"spec": {"taint": {"key": "k", "effect": "NoSchedule", "timeAdded": at(60)}}},
        {"Key": "k", "Value": "", "Effect": "NoSchedule", "TimeAdded": "60s", "Age": "90s"},
    ),
    (
        "rbac.authorization.k8s.io/v1",
        "ClusterRoleBinding",
        {
            "roleRef": {"kind": "ClusterRole", "name": "view"},
            "subjects": [{"kind": "User", "name": "u"}, {"kind": "ServiceAccount", "namespace": "n", "name": "s"}],
        },
        {"Role": "ClusterRole/view", "Users": "u", "Groups": "", "ServiceAccounts": "n/s"},
    ),
    (
        "autoscaling/v2",
        "HorizontalPodAutoscaler",
        {
            "spec": {
                "scaleTargetRef": {"kind": "Deployment", "name": "d"},
                "maxReplicas": 5,
                "metrics": [
                    {
                        "type": "Resource",
                        "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 80}},
                    }
                ],
            }
        },
        {
            "Reference": "Deployment/d",
            "Targets": "cpu: <unknown>/80%",
            "MinPods": "<unset>",
            "MaxPods": 5,
            "Replicas": 0,
        },
    ),
    (
        "policy/v1",
        "PodDisruptionBudget",
        {"spec": {"minAvailable": "50%"}},
        {"Min Available": "50%", "Max Unavailable": "N/A", "Allowed Disruptions": 0},
    ),
    (
        "certificates.k8s.io/v1",
        "CertificateSigningRequest",
        {
            "spec": {"signerName": "s", "username": "u", "expirationSeconds": 86400},
            "status": {"conditions": [{"type": "Approved"}], "certificate": "xx"},
        },
        {"RequestedDuration": "24h", "Condition": "Approved,Issued"},
    ),
    (
        "apiregistration.k8s.io/v1",
        "APIService",
        {
            "spec": {"service": {"namespace": "n", "name": "s"}},
            "status": {"conditions": [{"type": "Available", "status": "False", "reason": "Gone"}]},
        },
        {"Service": "n/s", "Available": "False (Gone)"},
    ),
    (
        "apps/v1",
        "ControllerRevision",
        {
            "metadata": {
                "ownerReferences": [{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "web", "controller": True}]
            },
            "revision": 3,
        },
        {"Controller": "statefulset.apps/web", "Revision": 3},
    ),
    ("coordination.k8s.io/v1", "Lease", {"spec": {"holderIdentity": "h"}}, {"Holder": "h"}),
]


@pytest.mark.parametrize(("api_version", "kind", "obj", "expected"), CASES)
def test_cells(api_version, kind, obj, expected):
    row = shown(api_version, kind, obj, wide=True)
    assert {key: row[key] for key in expected} == expected


def test_event_columns_are_in_upstream_order():
    names = [c.name for c in printers.columns(GroupVersionKind("", "v1", "Event"))]
    assert names == [
        "Last Seen",
        "Type",
        "Reason",
        "Object",
        "Subobject",
        "Source",
        "Message",
        "First Seen",
        "Count",
        "Name",
    ]


@pytest.mark.parametrize("resource", catalog().resources(), ids=lambda r: f"{r.api_version}/{r.kind}")
def test_every_kind_prints_a_bare_object(resource):
    row = shown(resource.api_version, resource.kind, {}, wide=True)
    assert row["Name"] == "x"
    assert all(isinstance(cell, str | int | bool) for cell in row.values())


def test_kinds_without_columns_of_their_own():
    assert shown("v1", "LimitRange", {}) == {"Name": "x", "Created At": at(90)}
    assert shown("example.com/v1", "Widget", {}) == {"Name": "x", "Age": "90s"}


def test_name_column_is_marked_as_the_name():
    first = printers.columns(GroupVersionKind("", "v1", "Pod"))[0]
    assert (first.name, first.format, first.priority) == ("Name", "name", 0)
