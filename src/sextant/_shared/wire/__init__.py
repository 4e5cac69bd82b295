"""Network transports: HTTP/1.1, HTTP/2, gRPC, WebSocket, raw upgrades and TLS, for servers and clients.

Handlers see only this package's Request, Response and Stream types, and every size, rate and duration that a peer
controls is limited. Payloads are not interpreted. Upstream counterpart: Go's net/http with x/net/http2 and grpc-go.
"""
