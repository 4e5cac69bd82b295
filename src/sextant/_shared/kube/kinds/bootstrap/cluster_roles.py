"""The default ClusterRoles for users, nodes and components, written in the short notation of the `rules` module.

Source: the bootstrap policy that kube-apiserver reconciles at start (kubernetes/kubernetes, bootstrappolicy).
"""

from sextant._shared.kube.kinds.bootstrap.rules import EVENTS, READ, READ_WRITE, WRITE

_TOKEN_REVIEW = "create | authentication.k8s.io | tokenreviews"  # noqa: S105 - an RBAC rule
_ACCESS_REVIEW = "create | authorization.k8s.io | subjectaccessreviews"
_LEASES = "coordination.k8s.io | leases"
_CERTIFICATES = "certificates.k8s.io"
_ADD_ONS = ("tekton.dev | pipelineruns pipelines stepactions taskruns tasks", "serving.kserve.io | inferenceservices")
_STATIC_URLS = "/healthz /livez /readyz /version /version/"

# Roles whose rules come from other roles by label: name -> (selecting label, further labels of the role itself)
AGGREGATED = {
    "admin": ("aggregate-to-admin", ()),
    "edit": ("aggregate-to-edit", ("aggregate-to-admin",)),
    "view": ("aggregate-to-view", ("aggregate-to-edit",)),
}

# Parts of the roles above: name -> (label it carries, rules)
AGGREGATED_PARTS: dict[str, tuple[str, tuple[str, ...]]] = {
    "system:aggregate-to-admin": (
        "aggregate-to-admin",
        (
            "create | authorization.k8s.io | localsubjectaccessreviews",
            f"{READ_WRITE} | rbac.authorization.k8s.io | roles rolebindings",
        ),
    ),
    "system:aggregate-to-edit": (
        "aggregate-to-edit",
        (
            f"{READ} | core | pods/attach pods/exec pods/portforward pods/proxy secrets services/proxy",
            "impersonate | core | serviceaccounts",
            f"{WRITE} | core | pods pods/attach pods/exec pods/portforward pods/proxy",
            "create | core | pods/eviction",
            (
                f"{WRITE} | core | configmaps events persistentvolumeclaims replicationcontrollers"
                " replicationcontrollers/scale secrets serviceaccounts services services/proxy"
            ),
            "create | core | serviceaccounts/token",
            (
                f"{WRITE} | apps | daemonsets deployments deployments/rollback deployments/scale replicasets"
                " replicasets/scale statefulsets statefulsets/scale"
            ),
            f"{WRITE} | autoscaling | horizontalpodautoscalers",
            f"{WRITE} | batch | cronjobs jobs",
            f"{WRITE} | policy | poddisruptionbudgets",
            f"{WRITE} | networking.k8s.io | ingresses networkpolicies",
            f"{READ_WRITE} | {_LEASES}",
            f"{WRITE} | resource.k8s.io | resourceclaims resourceclaimtemplates",
        ),
    ),
    "sextant:aggregate-to-view": ("aggregate-to-view", tuple(f"{READ} | {kinds}" for kinds in _ADD_ONS)),
    "system:resource-metrics-reader": ("aggregate-to-view", (f"{READ} | metrics.k8s.io | nodes pods",)),
    "system:aggregate-to-view": (
        "aggregate-to-view",
        (
            (
                f"{READ} | core | configmaps endpoints persistentvolumeclaims persistentvolumeclaims/status pods"
                " replicationcontrollers replicationcontrollers/scale serviceaccounts services services/status"
            ),
            (
                f"{READ} | core | bindings events limitranges namespaces/status pods/log pods/status"
                " replicationcontrollers/status resourcequotas resourcequotas/status"
            ),
            f"{READ} | core | namespaces",
            f"{READ} | discovery.k8s.io | endpointslices",
            (
                f"{READ} | apps | controllerrevisions daemonsets daemonsets/status deployments deployments/scale"
                " deployments/status replicasets replicasets/scale replicasets/status statefulsets statefulsets/scale"
                " statefulsets/status"
            ),
            f"{READ} | autoscaling | horizontalpodautoscalers horizontalpodautoscalers/status",
            f"{READ} | batch | cronjobs cronjobs/status jobs jobs/status",
            f"{READ} | policy | poddisruptionbudgets poddisruptionbudgets/status",
            f"{READ} | networking.k8s.io | ingresses ingresses/status networkpolicies",
            f"{READ} | resource.k8s.io | resourceclaims resourceclaims/status resourceclaimtemplates",
        ),
    ),
}

ROLES: dict[str, tuple[str, ...]] = {
    "cluster-admin": ("* | * | *", "* | *"),
    # Not part of "edit": a run's images are signed with the cluster's key, and models run outside pods.
    "sextant:add-ons-editor": tuple(f"{READ_WRITE} | {kinds}" for kinds in _ADD_ONS),
    "system:auth-delegator": (_TOKEN_REVIEW, _ACCESS_REVIEW),
    "system:basic-user": (
        "create | authorization.k8s.io | selfsubjectaccessreviews selfsubjectrulesreviews",
        "create | authentication.k8s.io | selfsubjectreviews",
    ),
    "system:certificates.k8s.io:certificatesigningrequests:nodeclient": (
        f"create | {_CERTIFICATES} | certificatesigningrequests/nodeclient",
    ),
    "system:certificates.k8s.io:certificatesigningrequests:selfnodeclient": (
        f"create | {_CERTIFICATES} | certificatesigningrequests/selfnodeclient",
    ),
    **{
        f"system:certificates.k8s.io:{signer}-approver": (
            f"approve | {_CERTIFICATES} | signers | kubernetes.io/{signer}",
        )
        for signer in ("kube-apiserver-client", "kube-apiserver-client-kubelet", "kubelet-serving", "legacy-unknown")
    },
    "system:cluster-trust-bundle-discovery": (f"{READ} | {_CERTIFICATES} | clustertrustbundles",),
    "system:discovery": (f"get | /api /api/* /apis /apis/* /openapi /openapi/* {_STATIC_URLS}",),
    "system:heapster": (
        f"{READ} | core | events namespaces nodes pods",
        f"{READ} | extensions | deployments",
    ),
    "system:kube-aggregator": (f"{READ} | core | endpoints services",),
    "system:kube-controller-manager": (
        EVENTS,
        f"create | {_LEASES}",
        f"get update | {_LEASES} | kube-controller-manager",
        "create | core | secrets serviceaccounts",
        "delete | core | secrets",
        "get | core | configmaps namespaces secrets serviceaccounts",
        "update | core | secrets serviceaccounts",
        _TOKEN_REVIEW,
        _ACCESS_REVIEW,
        "list watch | * | *",
        "create | core | serviceaccounts/token",
    ),
    "system:kube-dns": (
        "list watch | core | endpoints services",
        "list watch | discovery.k8s.io | endpointslices",
    ),
    "system:kube-scheduler": (
        EVENTS,
        f"create | {_LEASES}",
        f"get update | {_LEASES} | kube-scheduler",
        f"{READ} | core | nodes",
        f"delete {READ} | core | pods",
        "create | core | bindings pods/binding",
        f"{READ} | scheduling.k8s.io | podgroups",
        "patch update | scheduling.k8s.io | podgroups/status",
        "patch update | core | pods/status",
        f"{READ} | core | replicationcontrollers services",
        f"{READ} | apps extensions | replicasets",
        f"{READ} | apps | statefulsets",
        f"{READ} | policy | poddisruptionbudgets",
        f"{READ} | core | persistentvolumeclaims persistentvolumes",
        _TOKEN_REVIEW,
        _ACCESS_REVIEW,
        f"{READ} | storage.k8s.io | csidrivers csinodes csistoragecapacities volumeattachments",
        f"{READ} | core | namespaces",
        f"{READ} | resource.k8s.io | deviceclasses devicetaintrules resourceclaims resourceslices",
        "patch update | resource.k8s.io | resourceclaims resourceclaims/status",
        "create delete | resource.k8s.io | resourceclaims",
        "update | core | pods/finalizers",
    ),
    "system:kubelet-api-admin": (
        f"{READ} | core | nodes",
        "proxy | core | nodes",
        (
            "* | core | nodes/checkpoint nodes/configz nodes/healthz nodes/log nodes/metrics nodes/pods nodes/proxy"
            " nodes/stats"
        ),
    ),
    "system:monitoring": (
        "get | /flagz /healthz /healthz/* /livez /livez/* /metrics /metrics/slis /readyz /readyz/* /statusz",
    ),
    "system:node": (
        _TOKEN_REVIEW,
        "create | authorization.k8s.io | localsubjectaccessreviews subjectaccessreviews",
        f"{READ} | core | services",
        f"create {READ} | core | nodes",
        "patch update | core | nodes nodes/status",
        "create patch update | core | events",
        f"create delete {READ} | core | pods",
        "patch update | core | pods/status",
        "create | core | pods/eviction",
        f"{READ} | core | configmaps secrets",
        "get | core | persistentvolumeclaims persistentvolumes",
        "get | core | endpoints",
        f"create {READ} | {_CERTIFICATES} | certificatesigningrequests podcertificaterequests",
        f"{READ} | {_CERTIFICATES} | clustertrustbundles",
        f"create delete get patch update | {_LEASES}",
        "get | storage.k8s.io | volumeattachments",
        "create | core | serviceaccounts/token",
        "get patch update | core | persistentvolumeclaims/status",
        f"{READ} | storage.k8s.io | csidrivers",
        "create delete get patch update | storage.k8s.io | csinodes",
        f"{READ} | node.k8s.io | runtimeclasses",
        "get | resource.k8s.io | resourceclaims",
        f"{READ_WRITE} | resource.k8s.io | resourceslices",
    ),
    "system:node-bootstrapper": (f"create {READ} | {_CERTIFICATES} | certificatesigningrequests",),
    "system:node-problem-detector": ("get | core | nodes", "patch | core | nodes/status", EVENTS),
    "system:node-proxier": (
        "list watch | core | endpoints services",
        f"{READ} | core | nodes",
        EVENTS,
        "list watch | discovery.k8s.io | endpointslices",
        "list watch | networking.k8s.io | servicecidrs",
    ),
    "system:persistent-volume-provisioner": (
        f"create delete {READ} | core | persistentvolumes",
        f"update {READ} | core | persistentvolumeclaims",
        f"{READ} | storage.k8s.io | storageclasses",
        "watch | core | events",
        EVENTS,
    ),
    "system:public-info-viewer": (f"get | {_STATIC_URLS}",),
    "system:service-account-issuer-discovery": ("get | /.well-known/openid-configuration /openid/v1/jwks",),
    "system:volume-scheduler": (
        f"patch update {READ} | core | persistentvolumes persistentvolumeclaims",
        f"{READ} | storage.k8s.io | storageclasses",
    ),
}

# name -> subjects, `user:`/`group:`/`sa:` (a service account in kube-system)
BINDINGS: dict[str, tuple[str, ...]] = {
    "cluster-admin": ("group:system:masters",),
    "system:basic-user": ("group:system:authenticated",),
    "system:cluster-trust-bundle-discovery": ("group:system:serviceaccounts",),
    "system:discovery": ("group:system:authenticated",),
    "system:kube-controller-manager": ("user:system:kube-controller-manager",),
    "system:kube-dns": ("sa:kube-dns",),
    "system:kube-scheduler": ("user:system:kube-scheduler",),
    "system:monitoring": ("group:system:monitoring",),
    "system:node": (),  # nodes are authorized one by one, not by this role
    "system:node-proxier": ("user:system:kube-proxy",),
    "system:public-info-viewer": ("group:system:authenticated", "group:system:unauthenticated"),
    "system:service-account-issuer-discovery": ("group:system:serviceaccounts",),
    "system:volume-scheduler": ("user:system:kube-scheduler",),
}
