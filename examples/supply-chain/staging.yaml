# Staging takes only images that a policy covers, and only the account "deployer" may deploy there.
apiVersion: v1
kind: Namespace
metadata:
  name: staging
  labels: {policy.sigstore.dev/include: "true"}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: deployer, namespace: default}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: deployer, namespace: staging}
rules:
  - apiGroups: [apps, serving.kserve.io]
    resources: [deployments, inferenceservices]
    verbs: [get, list, watch, create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: deployer, namespace: staging}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: deployer}
subjects: [{kind: ServiceAccount, name: deployer, namespace: default}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: deployer-reads-policies}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "sextant:image-policy-reader"}
subjects: [{kind: ServiceAccount, name: deployer, namespace: default}]
