"""HTTP/1.1, HTTP/2 and WebSocket, server and client.

Handlers and callers use only the types in ``messages``. ``server.HttpServer`` and ``client.HttpClient`` carry them over
sockets, ``inprocess.InProcessTransport`` within a process, and ``failover.FailoverTransport`` over several servers.

A handler runs in its own task and is cancelled when the client disconnects. Responses are sent with backpressure, and a
stream needs only one bounded buffer and no task. Malformed input gets 400 and closes only its own connection. There is
no compression, caching or redirect following. Upstream counterpart: Go's net/http.
"""
