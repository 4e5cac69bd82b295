"""The series that the exporters of a Kubernetes cluster expose, with the jobs and labels of kube-prometheus."""

import hashlib
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import product

MINUTES = 80
"""For how long the cluster is scraped."""
BOUNDS = ("0.005", "0.025", "0.1", "0.25", "0.5", "1.0", "2.5", "5.0", "10.0", "30.0", "+Inf")
COUNTER, GAUGE, CONSTANT, HISTOGRAM = "counter", "gauge", "constant", "histogram"
GIB = 2.0**30


@dataclass(frozen=True, slots=True)
class Metric:
    """A series, or those of a classic histogram. ``size`` is its typical value, or its rate per second."""

    labels: Mapping[str, str]
    kind: str
    size: float
    minutes: tuple[float, float] = (0, MINUTES)
    """When it appears and disappears."""


@dataclass(frozen=True, slots=True)
class Pod:
    number: int
    workload: int
    host: int
    minutes: tuple[float, float]

    @property
    def labels(self) -> dict[str, str]:
        return {"namespace": _namespace(self.workload), "pod": f"app-{self.workload}-{self.uid[:8]}"}

    @property
    def uid(self) -> str:
        return hashlib.sha256(b"%d" % self.number).hexdigest()[:32]

    @property
    def containers(self) -> list[str]:
        return ["app"] if self.workload % 3 else ["app", "proxy"]


def _namespace(workload: int) -> str:
    return f"team-{workload // 10:02d}"


def _owner_kind(workload: int) -> str:
    return {7: "StatefulSet", 8: "DaemonSet", 9: "Job"}.get(workload % 10, "ReplicaSet")


def _pods(hosts: int) -> Iterator[Pod]:
    """Yield ten pods for each host, in workloads of five. One in nine is replaced by a pod on another host."""
    for number in range(hosts * 10):
        end = 3 + number * 0.61 % (MINUTES - 5) if number % 9 == 4 else MINUTES
        yield Pod(number, number // 5, number % hosts, (0, end))
        if end < MINUTES:
            yield Pod(-number, number // 5, (number + 7) % hosts, (end, MINUTES))


def _metrics(kind: str, size: float, names: str, /, **labels: str) -> list[Metric]:
    """Return each combination of the names, whose braces expand as in a shell, and the comma-separated label values."""
    choices = [[part.split(",") for part in re.split("[{}]", word)] for word in names.split()]
    return [
        Metric({"__name__": "".join(parts), **dict(zip(labels, values, strict=True))}, kind, size)
        for word in choices
        for parts in product(*word)
        for values in product(*(text.split(",") for text in labels.values()))
    ]


def _labeled(metrics: Sequence[Metric], **labels: str) -> list[Metric]:
    return [replace(metric, labels={**metric.labels, **labels}) for metric in metrics]


def _of_pod(pod: Pod, metrics: Sequence[Metric]) -> list[Metric]:
    return [replace(metric, minutes=pod.minutes) for metric in _labeled(metrics, **pod.labels)]


def _node_exporter(host: int) -> list[Metric]:
    cpus, links = "0,1,2,3,4,5,6,7", "lo,eth0,cni0"
    filesystem = [
        *_metrics(GAUGE, (2 if host % 40 == 3 else 60) * GIB, "node_filesystem_avail_bytes"),
        *_metrics(CONSTANT, 100 * GIB, "node_filesystem_size_bytes"),
        *_metrics(GAUGE, 4e6, "node_filesystem_files_free"),
        *_metrics(CONSTANT, 6e6, "node_filesystem_files"),
        *_metrics(CONSTANT, 0, "node_filesystem_readonly"),
    ]
    return [
        *_metrics(COUNTER, 0.6, "node_cpu_seconds_total", cpu=cpus, mode="idle"),
        *_metrics(COUNTER, 0.05, "node_cpu_seconds_total", cpu=cpus, mode="iowait,irq,nice,softirq,steal,system,user"),
        *_metrics(COUNTER, 0.2, "node_disk_io_time{,_weighted}_seconds_total", device="nvme0n1,sda,sr0"),
        *_metrics(COUNTER, 1e6, "node_disk_{read,written}_bytes_total", device="nvme0n1,sda,sr0"),
        *_labeled(filesystem, device="/dev/nvme0n1p1", fstype="ext4", mountpoint="/"),
        *_labeled(filesystem, device="/dev/sda1", fstype="xfs", mountpoint="/var/lib"),
        *_labeled(filesystem, device="tmpfs", fstype="tmpfs", mountpoint="/run"),
        *_metrics(COUNTER, 1e5, "node_network_{receive,transmit}_{bytes,packets}_total", device=links),
        *_metrics(COUNTER, 0.01, "node_network_{receive,transmit}_{drop,errs}_total", device=links),
        *_metrics(COUNTER, 20, "node_netstat_Tcp{Ext_TCPSynRetrans,_OutSegs,_RetransSegs} node_vmstat_pgmajfault"),
        *_metrics(GAUGE, 6 * GIB, "node_memory_{Buffers,Cached,MemAvailable,MemFree,Slab}_bytes"),
        *_metrics(CONSTANT, 32 * GIB, "node_memory_MemTotal_bytes"),
        *_metrics(GAUGE, 3, "node_load{1,5,15}"),
        *_metrics(GAUGE, 5000, "node_filefd_allocated node_nf_conntrack_entries"),
        *_metrics(CONSTANT, 262_144, "node_filefd_maximum node_nf_conntrack_entries_limit"),
        *_metrics(GAUGE, 0.002, "node_timex_{maxerror,offset}_seconds"),
        *_metrics(COUNTER, 1, "node_time_seconds"),
        *_metrics(CONSTANT, 1, "node_timex_sync_status node_exporter_build_info"),
        *_metrics(CONSTANT, 0, "node_textfile_scrape_error"),
        *_metrics(CONSTANT, 2, "node_bonding_{active,slaves}", master="bond0"),
        *_metrics(CONSTANT, 0, "node_systemd_unit_state", name="kubelet.service", state="failed,inactive"),
        *_metrics(CONSTANT, 0, "node_systemd_service_restart_total", name="kubelet.service"),
        *_metrics(CONSTANT, 1, "node_uname_info", sysname="Linux", nodename=f"node-{host}"),
    ]


def _cadvisor(pod: Pod) -> list[Metric]:
    usage = [
        *_metrics(COUNTER, 0.1, "container_cpu_usage_seconds_total", cpu="total"),
        *_metrics(GAUGE, GIB / 4, "container_memory_{cache,rss,working_set_bytes}"),
        *_metrics(CONSTANT, 0, "container_memory_swap"),
    ]
    of_container = [
        *usage,
        *_metrics(COUNTER, 10, "container_cpu_cfs_periods_total"),
        *_metrics(COUNTER, 0.2 if pod.number % 200 else 6, "container_cpu_cfs_throttled_periods_total"),
        *_metrics(COUNTER, 300, "container_fs_{reads,writes}{,_bytes}_total", device="/dev/sda"),
    ]
    network = _metrics(COUNTER, 900, "container_network_{receive,transmit}_{bytes,packets,packets_dropped}_total")
    cgroup = f"/kubepods/burstable/pod{pod.uid}"
    metrics = _labeled(usage, id=cgroup)
    metrics += _labeled(network, id=f"{cgroup}/pause", image="pause:3.10", name=pod.uid, interface="eth0")
    for name in pod.containers:
        metrics += _labeled(of_container, id=f"{cgroup}/{name}", image=f"{name}:1", name=name + pod.uid, container=name)
    return _of_pod(pod, metrics)


def _component() -> list[Metric]:
    return [
        *_metrics(GAUGE, 300, "go_goroutines"),
        *_metrics(GAUGE, GIB / 8, "process_resident_memory_bytes"),
        *_metrics(COUNTER, 0.1, "process_cpu_seconds_total"),
        *_metrics(CONSTANT, 1, "kubernetes_build_info", git_version="v1.34.1"),
        *_metrics(COUNTER, 5, "rest_client_requests_total", code="200", method="GET,PUT"),
        *_metrics(COUNTER, 0.01, "rest_client_requests_total", code="304,404,500", method="GET"),
        *_metrics(HISTOGRAM, 2, "rest_client_request_duration_seconds", verb="GET,POST"),
    ]


def _kubelet(pods: Sequence[Pod]) -> list[Metric]:
    operations, volume = "create,sync", {"operation_name": "volume_mount", "volume_plugin": "kubernetes.io/csi"}
    timed = "kubelet_{cgroup_manager,pod_worker,runtime_operations}_duration_seconds"
    metrics = [
        *_component(),
        *_metrics(HISTOGRAM, 0.5, timed, operation_type=operations),
        *_metrics(HISTOGRAM, 1, "kubelet_pleg_relist_{duration,interval}_seconds"),
        *_metrics(HISTOGRAM, 0.002, "kubelet_pod_start_duration_seconds"),
        *_metrics(HISTOGRAM, 0.01, "storage_operation_duration_seconds", **volume),
        *_metrics(COUNTER, 0.001, "storage_operation_errors_total", **volume),
        *_metrics(COUNTER, 1, "kubelet_runtime_operations{,_errors}_total", operation_type=operations),
        *_metrics(CONSTANT, 2e7, "kubelet_certificate_manager_{client,server}_ttl_seconds"),
        *_metrics(CONSTANT, 0, "kubelet_{certificate_manager_client,server}_expiration_renew_errors"),
        *_metrics(CONSTANT, 0, "kubelet_node_config_error"),
        *_metrics(CONSTANT, 1, "kubelet_evictions", eviction_signal="memory.available"),
        *_metrics(CONSTANT, 1, "kubelet_node_name"),
        *_metrics(CONSTANT, 10, "kubelet_running_pods"),
        *_metrics(CONSTANT, 13, "kubelet_running_containers", container_state="running,exited"),
        *_metrics(CONSTANT, 12, "volume_manager_total_volumes", state="actual_state_of_world,desired_state_of_world"),
    ]
    for pod in pods:
        if _owner_kind(pod.workload) == "StatefulSet":
            stats = _metrics(GAUGE, 4e9, "kubelet_volume_stats_{available_bytes,used_bytes,inodes_free,inodes_used}")
            stats += _metrics(CONSTANT, 8e9, "kubelet_volume_stats_{capacity_bytes,inodes}")
            metrics += _labeled(_of_pod(pod, stats), pod="", persistentvolumeclaim=f"data-{pod.uid[:8]}")
    return metrics


def _controller_manager() -> list[Metric]:
    queues = ",".join(f"queue_{number}" for number in range(15))
    return [
        *_component(),
        *_metrics(COUNTER, 3, "workqueue_adds_total", name=queues),
        *_metrics(GAUGE, 2, "workqueue_depth", name=queues),
        *_metrics(HISTOGRAM, 3, "workqueue_queue_duration_seconds", name=queues),
    ]


def _api_server() -> list[Metric]:
    resources = "pods,nodes,services,endpoints,configmaps,secrets,leases,events,deployments,replicasets,jobs,ingresses"
    metrics = [
        *_controller_manager(),
        *_metrics(CONSTANT, 0, "aggregator_unavailable_apiservice{,_total}", name="v1.apps,v1beta1.metrics.k8s.io"),
        *_metrics(HISTOGRAM, 5, "apiserver_client_certificate_expiration_seconds"),
        *_metrics(COUNTER, 0.01, "apiserver_request_terminations_total", resource=resources),
    ]
    for verbs, scopes in (("GET,POST,PUT,PATCH,DELETE", "resource"), ("LIST,WATCH", "namespace,cluster")):
        labels = {"verb": verbs, "scope": scopes, "resource": resources, "component": "apiserver", "version": "v1"}
        metrics += _metrics(HISTOGRAM, 2, "apiserver_request_sli_duration_seconds", **labels)
        metrics += _metrics(COUNTER, 2, "apiserver_request_total", code="200", **labels)
        metrics += _metrics(COUNTER, 0.002, "apiserver_request_total", code="404,500", **labels)
    return metrics


def _state_set(name: str, label: str, current: str, others: str, /, **labels: str) -> list[Metric]:
    active = _metrics(CONSTANT, 1, name, **{label: current}, **labels)
    return active + _metrics(CONSTANT, 0, name, **{label: others}, **labels)


def _pod_state(pod: Pod) -> list[Metric]:
    placed = {"container": ",".join(pod.containers), "node": f"node-{pod.host}"}
    resources = "kube_pod_container_resource_{requests,limits}"
    metrics = [
        *_metrics(CONSTANT, 1, "kube_pod_info", node=placed["node"], host_network="false"),
        *_metrics(CONSTANT, 1, "kube_pod_owner", owner_kind=_owner_kind(pod.workload), owner_name=f"w-{pod.workload}"),
        *_state_set("kube_pod_status_phase", "phase", "Running", "Pending,Succeeded,Failed,Unknown"),
        *_state_set("kube_pod_status_ready", "condition", "true", "false,unknown"),
        *_metrics(CONSTANT, 0, "kube_pod_status_reason", reason="Evicted,SchedulingGated"),
        *_metrics(CONSTANT, 0.25, resources, resource="cpu", unit="core", **placed),
        *_metrics(CONSTANT, GIB, resources, resource="memory", unit="byte", **placed),
    ]
    if reason := {1: "CrashLoopBackOff", 2: "ImagePullBackOff"}.get(pod.number % 300):
        metrics += _metrics(CONSTANT, 1, "kube_pod_container_status_waiting_reason", container="app", reason=reason)
    return _of_pod(pod, _labeled(metrics, uid=pod.uid))


def _workload_state(workload: int) -> list[Metric]:
    name, kind, generations = f"w-{workload}", _owner_kind(workload), "metadata_generation,status_observed_generation"
    if kind == "StatefulSet":
        fields = f"{generations},replicas,status_replicas_ready,status_replicas_updated"
        metrics = _metrics(CONSTANT, 5, f"kube_statefulset_{{{fields}}}", statefulset=name)
        metrics += _metrics(CONSTANT, 1, "kube_statefulset_status_{current,update}_revision", statefulset=name)
        metrics += _state_set("kube_persistentvolume_status_phase", "phase", "Bound", "Failed", persistentvolume=name)
        budgets = "kube_poddisruptionbudget_status_{current,desired}_healthy"
        return metrics + _metrics(CONSTANT, 5, budgets, poddisruptionbudget=name)
    if kind == "DaemonSet":
        metrics = _metrics(CONSTANT, 5, "kube_daemonset_status_{current,desired,updated}_number_scheduled")
        metrics += _metrics(CONSTANT, 5, "kube_daemonset_status_number_available")
        return _labeled(metrics + _metrics(CONSTANT, 0, "kube_daemonset_status_number_misscheduled"), daemonset=name)
    if kind == "Job":
        metrics = _metrics(CONSTANT, 1, "kube_job_owner", owner_kind="CronJob", owner_name=name, job_name=name)
        return metrics + _metrics(CONSTANT, 0, "kube_job_{failed,status_active,status_start_time}", job_name=name)
    fields = f"{generations},spec_replicas,status_replicas_available,status_replicas_updated"
    scaler, condition = "kube_horizontalpodautoscaler", "kube_deployment_status_condition"
    return [
        *_metrics(CONSTANT, 5, f"kube_deployment_{{{fields}}}", deployment=name),
        *_state_set(condition, "status", "true", "false,unknown", condition="Available,Progressing", deployment=name),
        *_metrics(CONSTANT, 1, "kube_replicaset_owner", replicaset=name, owner_kind="Deployment", owner_name=name),
        *_metrics(CONSTANT, 9, scaler + "_spec_max_replicas", horizontalpodautoscaler=name),
        *_metrics(
            CONSTANT, 5, scaler + "_{spec_min,status_current,status_desired}_replicas", horizontalpodautoscaler=name
        ),
    ]


def _kube_state_metrics(hosts: int, pods: Sequence[Pod]) -> list[Metric]:
    workloads, nodes = range(hosts * 2), ",".join(f"node-{host}" for host in range(hosts))
    namespaces = ",".join(sorted(set(map(_namespace, workloads))))
    quotas, pressures = "requests.cpu,requests.memory,limits.cpu,limits.memory", "MemoryPressure,DiskPressure"
    metrics = [
        *_metrics(CONSTANT, 1, "kube_node_info", node=nodes),
        *_metrics(CONSTANT, 1, "kube_node_role", node="node-0,node-1,node-2", role="control-plane"),
        *_metrics(CONSTANT, 0, "kube_node_spec_unschedulable", node=nodes),
        *_state_set("kube_node_status_condition", "status", "true", "false,unknown", condition="Ready", node=nodes),
        *_state_set("kube_node_status_condition", "status", "false", "true,unknown", condition=pressures, node=nodes),
        *_state_set("kube_namespace_status_phase", "phase", "Active", "Terminating", namespace=namespaces),
        *_metrics(CONSTANT, 40, "kube_resourcequota", namespace=namespaces, resource=quotas, type="hard"),
        *_metrics(CONSTANT, 17, "kube_resourcequota", namespace=namespaces, resource=quotas, type="used"),
    ]
    for resource, size in (("cpu", 8), ("memory", 32 * GIB), ("pods", 110)):
        metrics += _metrics(CONSTANT, size, "kube_node_status_{allocatable,capacity}", node=nodes, resource=resource)
    for workload in workloads:
        metrics += _labeled(_workload_state(workload), namespace=_namespace(workload))
    return metrics + [metric for pod in pods for metric in _pod_state(pod)]


def exposed(hosts: int) -> Iterator[tuple[dict[str, str], list[Metric]]]:
    """Yield the labels and the metrics of each target."""
    pods = list(_pods(hosts))
    proxy = _metrics(HISTOGRAM, 0.1, "kubeproxy_{network_programming,sync_proxy_rules}_duration_seconds")
    stages = "pod_scheduling_sli,scheduling_algorithm,scheduling_attempt,volume_scheduling"
    scheduler = _metrics(HISTOGRAM, 0.01, f"scheduler_{{{stages}}}_duration_seconds")
    yield {"job": "kube-state-metrics", "instance": "10.1.0.9:8443"}, _kube_state_metrics(hosts, pods)
    for host in range(hosts):
        address, own = f"10.0.0.{host}", [pod for pod in pods if pod.host == host]
        kubelet = {"job": "kubelet", "instance": f"{address}:10250", "node": f"node-{host}"}
        yield {"job": "node-exporter", "instance": f"node-{host}", **own[0].labels}, _node_exporter(host)
        yield kubelet | {"metrics_path": "/metrics"}, _kubelet(own)
        yield kubelet | {"metrics_path": "/metrics/cadvisor"}, [metric for pod in own for metric in _cadvisor(pod)]
        yield {"job": "kube-proxy", "instance": f"{address}:10249"}, _component() + proxy
        if host < 3:
            yield {"job": "apiserver", "instance": f"{address}:6443"}, _api_server()
            yield {"job": "kube-controller-manager", "instance": f"{address}:10257"}, _controller_manager()
            yield {"job": "kube-scheduler", "instance": f"{address}:10259"}, _component() + scheduler
