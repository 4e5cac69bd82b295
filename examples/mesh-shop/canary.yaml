# Testers get the new catalog, and so does a fifth of everybody else.
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: catalog, namespace: shop}
spec:
  host: catalog
  subsets:
    - {name: v1, labels: {version: v1}}
    - {name: v2, labels: {version: v2}}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: catalog, namespace: shop}
spec:
  hosts: [catalog]
  http:
    - name: testers
      match: [{headers: {x-tester: {exact: "yes"}}}]
      route: [{destination: {host: catalog, subset: v2}}]
    - name: everybody
      timeout: 10s
      retries: {attempts: 2, retryOn: 5xx}
      route:
        - {destination: {host: catalog, subset: v1}, weight: 80}
        - {destination: {host: catalog, subset: v2}, weight: 20}
