"""Resource properties that the OpenAPI document lacks, keyed by (group, plural).

Sources: `kubectl api-resources` and the storage strategies of kubernetes/kubernetes.
"""

type Key = tuple[str, str]

ADMISSION = "admissionregistration.k8s.io"
EXTENSIONS = "apiextensions.k8s.io"
AGGREGATION = "apiregistration.k8s.io"
RBAC = "rbac.authorization.k8s.io"
FLOWCONTROL = "flowcontrol.apiserver.k8s.io"

# Discovery order of groups: what an unqualified resource name resolves to first.
GROUP_ORDER = (
    "",
    AGGREGATION,
    "apps",
    "events.k8s.io",
    "authentication.k8s.io",
    "authorization.k8s.io",
    "autoscaling",
    "batch",
    "certificates.k8s.io",
    "networking.k8s.io",
    "policy",
    RBAC,
    "storage.k8s.io",
    ADMISSION,
    EXTENSIONS,
    "scheduling.k8s.io",
    "coordination.k8s.io",
    "node.k8s.io",
    "discovery.k8s.io",
    "resource.k8s.io",
    FLOWCONTROL,
    "storagemigration.k8s.io",
)

SHORT_NAMES: dict[Key, tuple[str, ...]] = {
    ("", "componentstatuses"): ("cs",),
    ("", "configmaps"): ("cm",),
    ("", "endpoints"): ("ep",),
    ("", "events"): ("ev",),
    ("", "limitranges"): ("limits",),
    ("", "namespaces"): ("ns",),
    ("", "nodes"): ("no",),
    ("", "persistentvolumeclaims"): ("pvc",),
    ("", "persistentvolumes"): ("pv",),
    ("", "pods"): ("po",),
    ("", "replicationcontrollers"): ("rc",),
    ("", "resourcequotas"): ("quota",),
    ("", "serviceaccounts"): ("sa",),
    ("", "services"): ("svc",),
    (EXTENSIONS, "customresourcedefinitions"): ("crd", "crds"),
    ("apps", "daemonsets"): ("ds",),
    ("apps", "deployments"): ("deploy",),
    ("apps", "replicasets"): ("rs",),
    ("apps", "statefulsets"): ("sts",),
    ("autoscaling", "horizontalpodautoscalers"): ("hpa",),
    ("batch", "cronjobs"): ("cj",),
    ("certificates.k8s.io", "certificatesigningrequests"): ("csr",),
    ("events.k8s.io", "events"): ("ev",),
    ("networking.k8s.io", "ingresses"): ("ing",),
    ("networking.k8s.io", "ipaddresses"): ("ip",),
    ("networking.k8s.io", "networkpolicies"): ("netpol",),
    ("policy", "poddisruptionbudgets"): ("pdb",),
    ("scheduling.k8s.io", "priorityclasses"): ("pc",),
    ("storage.k8s.io", "storageclasses"): ("sc",),
    ("storage.k8s.io", "volumeattributesclasses"): ("vac",),
}

CATEGORIES: dict[Key, tuple[str, ...]] = {
    **dict.fromkeys(
        (
            ("", "pods"),
            ("", "replicationcontrollers"),
            ("", "services"),
            ("apps", "daemonsets"),
            ("apps", "deployments"),
            ("apps", "replicasets"),
            ("apps", "statefulsets"),
            ("autoscaling", "horizontalpodautoscalers"),
            ("batch", "cronjobs"),
            ("batch", "jobs"),
        ),
        ("all",),
    ),
    **dict.fromkeys(
        (
            (ADMISSION, "mutatingadmissionpolicies"),
            (ADMISSION, "mutatingadmissionpolicybindings"),
            (ADMISSION, "mutatingwebhookconfigurations"),
            (ADMISSION, "validatingadmissionpolicies"),
            (ADMISSION, "validatingadmissionpolicybindings"),
            (ADMISSION, "validatingwebhookconfigurations"),
            (AGGREGATION, "apiservices"),
            (EXTENSIONS, "customresourcedefinitions"),
        ),
        ("api-extensions",),
    ),
}

# Beyond metadata.name and metadata.namespace, which every resource has.
FIELD_SELECTORS: dict[Key, tuple[str, ...]] = {
    ("", "events"): (
        "involvedObject.kind",
        "involvedObject.namespace",
        "involvedObject.name",
        "involvedObject.uid",
        "involvedObject.apiVersion",
        "involvedObject.resourceVersion",
        "involvedObject.fieldPath",
        "reason",
        "reportingComponent",
        "source",
        "type",
    ),
    ("", "namespaces"): ("name", "status.phase"),
    ("", "nodes"): ("spec.unschedulable",),
    ("", "persistentvolumeclaims"): ("name",),
    ("", "persistentvolumes"): ("name",),
    ("", "pods"): (
        "spec.hostNetwork",
        "spec.nodeName",
        "spec.restartPolicy",
        "spec.schedulerName",
        "spec.serviceAccountName",
        "status.nominatedNodeName",
        "status.phase",
        "status.podIP",
        "status.podIPs",
    ),
    ("", "replicationcontrollers"): ("status.replicas",),
    ("", "secrets"): ("type",),
    ("", "services"): ("spec.clusterIP", "spec.type"),
    ("apps", "replicasets"): ("status.replicas",),
    ("batch", "jobs"): ("status.successful",),
    ("certificates.k8s.io", "certificatesigningrequests"): ("spec.signerName",),
    ("certificates.k8s.io", "clustertrustbundles"): ("spec.signerName",),
    ("certificates.k8s.io", "podcertificaterequests"): ("spec.signerName", "spec.podName", "spec.nodeName"),
    ("events.k8s.io", "events"): (
        "reason",
        "regarding.apiVersion",
        "regarding.fieldPath",
        "regarding.kind",
        "regarding.name",
        "regarding.namespace",
        "regarding.resourceVersion",
        "regarding.uid",
        "reportingController",
        "type",
    ),
    ("resource.k8s.io", "resourceslices"): ("spec.nodeName", "spec.driver"),
}

ALLOW_CREATE_ON_UPDATE: frozenset[Key] = frozenset(
    {
        ("", "endpoints"),
        ("", "events"),
        ("", "limitranges"),
        ("", "services"),
        ("events.k8s.io", "events"),
        ("coordination.k8s.io", "leases"),
        (RBAC, "clusterrolebindings"),
        (RBAC, "clusterroles"),
        (RBAC, "rolebindings"),
        (RBAC, "roles"),
    }
)

# These demand metadata.resourceVersion in an update.
CONDITIONAL_UPDATE_ONLY: frozenset[Key] = frozenset(
    {
        (ADMISSION, "mutatingadmissionpolicies"),
        (ADMISSION, "mutatingadmissionpolicybindings"),
        (ADMISSION, "mutatingwebhookconfigurations"),
        (ADMISSION, "validatingadmissionpolicies"),
        (ADMISSION, "validatingadmissionpolicybindings"),
        (ADMISSION, "validatingwebhookconfigurations"),
        (AGGREGATION, "apiservices"),
        (EXTENSIONS, "customresourcedefinitions"),
        ("certificates.k8s.io", "clustertrustbundles"),
        ("certificates.k8s.io", "podcertificaterequests"),
        ("coordination.k8s.io", "leases"),
        ("node.k8s.io", "runtimeclasses"),
        ("policy", "poddisruptionbudgets"),
        ("storage.k8s.io", "csidrivers"),
        ("storage.k8s.io", "csinodes"),
        ("storage.k8s.io", "csistoragecapacities"),
        ("storage.k8s.io", "volumeattachments"),
        ("storagemigration.k8s.io", "storageversionmigrations"),
    }
)

# Subresources that are connections, not objects: absent from the generated table. name -> (kind, verbs)
_STREAM = ("create", "get")
_PROXY = ("create", "delete", "get", "patch", "update")
CONNECT_SUBRESOURCES: dict[Key, tuple[tuple[str, str, tuple[str, ...]], ...]] = {
    ("", "pods"): (
        ("attach", "PodAttachOptions", _STREAM),
        ("exec", "PodExecOptions", _STREAM),
        ("portforward", "PodPortForwardOptions", _STREAM),
        ("proxy", "PodProxyOptions", _PROXY),
    ),
    ("", "services"): (("proxy", "ServiceProxyOptions", _PROXY),),
    ("", "nodes"): (("proxy", "NodeProxyOptions", _PROXY),),
}

# Kinds served in more than one place but kept once: (group, version, plural) -> where they are kept.
STORED_ELSEWHERE: dict[tuple[str, str, str], tuple[str, str, str]] = {
    ("autoscaling", "v1", "horizontalpodautoscalers"): ("autoscaling", "v2", "horizontalpodautoscalers"),
    ("events.k8s.io", "v1", "events"): ("", "v1", "events"),
    (FLOWCONTROL, "v1beta3", "flowschemas"): (FLOWCONTROL, "v1", "flowschemas"),
    (FLOWCONTROL, "v1beta3", "prioritylevelconfigurations"): (FLOWCONTROL, "v1", "prioritylevelconfigurations"),
}

# In v1beta3, a priority level's zero shares mean the default, unless it has this annotation.
PRESERVE_ZERO_SHARES = "flowcontrol.k8s.io/v1beta3-preserve-zero-concurrency-shares"
