# Admission policies that let a chart run without its images. A stand-in keeps a container's mounts, ports, variables,
# resources and security context. It waits, or exits with 0 where the original is meant to end.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: standin-containers}
spec:
  reinvocationPolicy: IfNeeded
  failurePolicy: Fail
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
  variables:
  - name: lasting
    expression: >-
      object.spec.containers.transformList(i, c, object.spec.restartPolicy == "Always", "/spec/containers/" + string(i)) +
      object.spec.?initContainers.orValue([]).transformList(
        i, c, c.?restartPolicy.orValue("") == "Always", "/spec/initContainers/" + string(i))
  - name: all
    expression: >-
      object.spec.containers.transformList(i, c, "/spec/containers/" + string(i)) +
      object.spec.?initContainers.orValue([]).transformList(i, c, "/spec/initContainers/" + string(i))
  mutations:
  - patchType: JSONPatch
    jsonPatch:
      expression: >-
        variables.all.map(container, [
          JSONPatch{op: "add", path: container + "/image", value: "sextant.local/standin:1"},
          JSONPatch{op: "add", path: container + "/imagePullPolicy", value: "Never"},
          JSONPatch{op: "add", path: container + "/command", value: ["/.standin/busybox", "sh", "-c",
            container in variables.lasting ? "trap exit TERM; /.standin/busybox sleep 999999 & wait" : "true"]}
        ]).flatten()
  - patchType: JSONPatch  # a field is added first, since removing an absent one is an error
    jsonPatch:
      expression: >-
        variables.all.map(container, ["args", "livenessProbe", "readinessProbe", "startupProbe", "lifecycle"].map(field, [
          JSONPatch{op: "add", path: container + "/" + field, value: ""},
          JSONPatch{op: "remove", path: container + "/" + field}
        ]).flatten()).flatten()
---
# A stand-in answers no webhook call, so none is made.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: standin-webhooks}
spec:
  reinvocationPolicy: Never
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: [admissionregistration.k8s.io]
      apiVersions: [v1]
      operations: [CREATE, UPDATE]
      resources: [mutatingwebhookconfigurations, validatingwebhookconfigurations]
  mutations:
  - patchType: JSONPatch
    jsonPatch:
      expression: >-
        object.?webhooks.orValue([]).transformList(i, webhook, JSONPatch{
          op: "add", path: "/webhooks/" + string(i) + "/matchConditions", value: [{"name": "never", "expression": "false"}]
        })
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: standin-conversion}
spec:
  reinvocationPolicy: Never
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - {apiGroups: [apiextensions.k8s.io], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [customresourcedefinitions]}
  matchConditions:
  - {name: by-webhook, expression: 'object.spec.?conversion.?strategy.orValue("") == "Webhook"'}
  mutations:
  - patchType: JSONPatch
    jsonPatch:
      expression: '[JSONPatch{op: "add", path: "/spec/conversion", value: {"strategy": "None"}}]'
