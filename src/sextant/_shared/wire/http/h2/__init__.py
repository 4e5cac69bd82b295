"""Sans-I/O HTTP/2 (RFC 9113) for servers and clients: bytes and the time in, events out.

``connection.Connection`` reads frames, ``writer.Sender`` schedules output, and users hold a ``stream.Stream``. Events
do not depend on how the input is split. Flow control windows are never exceeded, and every received byte is credited
back exactly once. An abusive peer costs bounded memory and is disconnected with the matching error code. Server push,
priorities and upgrade from HTTP/1.1 are not supported. Upstream counterpart: Go's x/net/http2.
"""
