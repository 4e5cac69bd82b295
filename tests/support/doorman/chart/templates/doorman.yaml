apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: doorman}
spec: {selfSigned: {}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: doorman}
spec:
  dnsNames: [doorman.default.svc]
  issuerRef: {kind: Issuer, name: doorman}
  secretName: doorman-tls
---
apiVersion: v1
kind: Service
metadata: {name: doorman}
spec:
  selector: {app: doorman}
  ports: [{port: 443, targetPort: webhook}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: doorman
  annotations: {cert-manager.io/inject-ca-from: default/doorman}
webhooks:
  - name: doorman.example.com
    admissionReviewVersions: [v1]
    sideEffects: None
    timeoutSeconds: 30
    clientConfig: {service: {namespace: default, name: doorman}}
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: default}}
    rules: [{apiGroups: [""], apiVersions: [v1], resources: [configmaps], operations: [CREATE]}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: doorman}
spec:
  selector: {matchLabels: {app: doorman}}
  template:
    metadata: {labels: {app: doorman}}
    spec:
      containers:
        - name: webhook
          image: example.com/doorman:v1
          ports: [{name: webhook, containerPort: 19444}]
          readinessProbe: {tcpSocket: {port: webhook}, periodSeconds: 1}
          volumeMounts: [{name: certificate, mountPath: /tmp/k8s-webhook-server/serving-certs, readOnly: true}]
      volumes: [{name: certificate, secret: {secretName: doorman-tls}}]
