apiVersion: apps/v1
kind: Deployment
metadata: {name: camera}
spec:
  selector: {matchLabels: {app: camera}}
  template:
    metadata: {labels: {app: camera}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: camera
          image: localhost:5000/inspector/camera
          args: ["http://inference.kube-system:8008/v2/models/inspector.staging/infer"]
