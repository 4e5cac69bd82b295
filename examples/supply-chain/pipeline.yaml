apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: release}
spec:
  params: [{name: url}]
  workspaces: [{name: source}, {name: key}]
  tasks:
    - name: fetch
      taskRef: {name: git-fetch}
      params: [{name: url, value: $(params.url)}]
      workspaces: [{name: source}]
    - {name: lint, taskRef: {name: lint}, runAfter: [fetch], workspaces: [{name: source}]}
    - {name: test, taskRef: {name: unit-test}, runAfter: [fetch], workspaces: [{name: source}]}
    - name: model
      taskRef: {name: build-artifact}
      runAfter: [lint, test]
      params:
        - {name: image, value: "localhost:5000/inspector/model"}
        - {name: command, value: [python, model.py]}
        - {name: file, value: model.onnx}
      workspaces: [{name: source}]
    - name: camera
      taskRef: {name: build-image}
      runAfter: [lint, test]
      params: [{name: image, value: "localhost:5000/inspector/camera"}]
      workspaces: [{name: source}]
    - name: describe-model
      taskRef: {name: sbom}
      params: [{name: image, value: $(tasks.model.results.IMAGES)}]
      workspaces: [{name: key}, {name: source}]
    - name: describe-camera
      taskRef: {name: sbom}
      params: [{name: image, value: $(tasks.camera.results.IMAGES)}]
      workspaces: [{name: key}]
    - name: sign
      taskRef: {name: sign}
      runAfter: [describe-model, describe-camera]
      params: &both [{name: images, value: [$(tasks.model.results.IMAGES), $(tasks.camera.results.IMAGES)]}]
      workspaces: [{name: key}]
    - {name: verify, taskRef: {name: verify}, runAfter: [sign], params: *both}
    - name: deploy-model
      taskRef: {name: deploy}
      runAfter: [verify]
      params:
        - {name: manifest, value: model.yaml}
        - {name: images, value: [$(tasks.model.results.IMAGES)]}
        - {name: condition, value: Ready}
      workspaces: [{name: source}]
    - name: deploy-camera
      taskRef: {name: deploy}
      runAfter: [deploy-model]
      params:
        - {name: manifest, value: camera.yaml}
        - {name: images, value: [$(tasks.camera.results.IMAGES)]}
      workspaces: [{name: source}]
