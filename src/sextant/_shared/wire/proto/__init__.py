"""A table-driven Protocol Buffers codec whose messages are plain dictionaries.

Any input decodes to a message or raises ``ProtoError``, in linear time and memory. Unknown fields are skipped, not
preserved, and encoding round-trips. There is no code generation or proto2 support. Upstream counterpart: the subset of
google.protobuf that network services need.
"""
