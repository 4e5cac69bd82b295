apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: first}
spec:
  pipelineRef: {name: release}
  params: [{name: url, value: "git://127.0.0.1/inspector"}]
  workspaces:
    - name: source
      volumeClaimTemplate:
        spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Mi}}}
    - name: key
      secret: {secretName: release-key}
  taskRunTemplate:
    podTemplate: {hostNetwork: true}  # the repository and the registry listen on loopback
  taskRunSpecs:
    - {pipelineTaskName: verify, serviceAccountName: deployer}
    - {pipelineTaskName: deploy-model, serviceAccountName: deployer}
    - {pipelineTaskName: deploy-camera, serviceAccountName: deployer}
