apiVersion: serving.kserve.io/v1beta1
kind: InferenceService
metadata: {name: inspector}
spec:
  predictor:
    model:
      modelFormat: {name: onnx}
      storageUri: oci://localhost:5000/inspector/model
