apiVersion: v1
kind: Namespace
metadata:
  name: shop
  labels: {istio-injection: enabled}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: code, namespace: shop}
data:
  # Says its name, then what the services in $CALLS say. The headers x-delay and x-status make it slow or fail.
  # It passes traceparent on, so that the proxies' spans form one trace.
  index.cgi: |
    #!/bin/sh
    echo "request $QUERY_STRING" >&2
    sleep "${HTTP_X_DELAY:-0}"
    printf 'HTTP/1.1 %s -\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n%s\n' "${HTTP_X_STATUS:-200}" "$NAME"
    for service in $CALLS; do
      wget -qO- --header "x-tester: $HTTP_X_TESTER" ${HTTP_TRACEPARENT:+--header "traceparent: $HTTP_TRACEPARENT"} \
        "http://$service/" 2>&1 | sed 's/^/  /'
    done
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: frontend, namespace: shop}
---
apiVersion: v1
kind: Service
metadata: {name: frontend, namespace: shop}
spec:
  selector: {app: frontend}
  ports: [{name: http, port: 80, targetPort: 8080}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: frontend, namespace: shop}
spec:
  selector: {matchLabels: {app: frontend, version: v1}}
  template:
    metadata: {labels: {app: frontend, version: v1}}
    spec:
      serviceAccountName: frontend
      terminationGracePeriodSeconds: 1
      volumes: [{name: code, configMap: {name: code, defaultMode: 0755}}]
      containers:
        - name: app
          image: sextant.local/hello:1
          command: [httpd, -f, -p, "8080", -h, /www]
          env: [{name: NAME, value: frontend}, {name: CALLS, value: catalog cart}]
          volumeMounts: [{name: code, mountPath: /www/cgi-bin}]
          readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 2, timeoutSeconds: 5}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: catalog, namespace: shop}
---
apiVersion: v1
kind: Service
metadata: {name: catalog, namespace: shop}
spec:
  selector: {app: catalog}
  ports: [{name: http, port: 80, targetPort: 8080}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: catalog-v1, namespace: shop}
spec:
  selector: {matchLabels: {app: catalog, version: v1}}
  template:
    metadata: {labels: {app: catalog, version: v1}}
    spec:
      serviceAccountName: catalog
      terminationGracePeriodSeconds: 1
      volumes: [{name: code, configMap: {name: code, defaultMode: 0755}}]
      containers:
        - name: app
          image: sextant.local/hello:1
          command: [httpd, -f, -p, "8080", -h, /www]
          env: [{name: NAME, value: catalog-v1}]
          volumeMounts: [{name: code, mountPath: /www/cgi-bin}]
          readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 2, timeoutSeconds: 5}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: catalog-v2, namespace: shop}
spec:
  selector: {matchLabels: {app: catalog, version: v2}}
  template:
    metadata: {labels: {app: catalog, version: v2}}
    spec:
      serviceAccountName: catalog
      terminationGracePeriodSeconds: 1
      volumes: [{name: code, configMap: {name: code, defaultMode: 0755}}]
      containers:
        - name: app
          image: sextant.local/hello:1
          command: [httpd, -f, -p, "8080", -h, /www]
          env: [{name: NAME, value: catalog-v2}]
          volumeMounts: [{name: code, mountPath: /www/cgi-bin}]
          readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 2, timeoutSeconds: 5}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: cart, namespace: shop}
---
apiVersion: v1
kind: Service
metadata: {name: cart, namespace: shop}
spec:
  selector: {app: cart}
  ports: [{name: http, port: 80, targetPort: 8080}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: cart, namespace: shop}
spec:
  selector: {matchLabels: {app: cart, version: v1}}
  template:
    metadata: {labels: {app: cart, version: v1}}
    spec:
      serviceAccountName: cart
      terminationGracePeriodSeconds: 1
      volumes: [{name: code, configMap: {name: code, defaultMode: 0755}}]
      containers:
        - name: app
          image: sextant.local/hello:1
          command: [httpd, -f, -p, "8080", -h, /www]
          env: [{name: NAME, value: cart}, {name: CALLS, value: payments}]
          volumeMounts: [{name: code, mountPath: /www/cgi-bin}]
          readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 2, timeoutSeconds: 5}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: payments, namespace: shop}
---
apiVersion: v1
kind: Service
metadata: {name: payments, namespace: shop}
spec:
  selector: {app: payments}
  ports: [{port: 80, targetPort: 8080}]  # no name: the sidecars detect the protocol
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: payments, namespace: shop}
spec:
  selector: {matchLabels: {app: payments, version: v1}}
  template:
    metadata: {labels: {app: payments, version: v1}}
    spec:
      serviceAccountName: payments
      terminationGracePeriodSeconds: 1
      volumes: [{name: code, configMap: {name: code, defaultMode: 0755}}]
      containers:
        - name: app
          image: sextant.local/hello:1
          command: [httpd, -f, -p, "8080", -h, /www]
          env: [{name: NAME, value: payments}]
          volumeMounts: [{name: code, mountPath: /www/cgi-bin}]
          readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 2, timeoutSeconds: 5}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: door, namespace: shop}
spec:
  gatewayClassName: istio
  listeners: [{name: http, port: 80, protocol: HTTP}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: frontend, namespace: shop}
spec:
  parentRefs: [{name: door}]
  rules: [{backendRefs: [{name: frontend, port: 80}]}]
