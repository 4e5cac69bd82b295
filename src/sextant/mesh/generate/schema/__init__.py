"""Envoy's configuration messages as TypedDicts, so that mypy checks the field names that the generators write.

Each class has the fields that we use of the protobuf message named in its docstring, in the message's JSON form: enums
and durations are strings. A field that is None is absent. To use another field, add it here; a test compares all
classes with Envoy's descriptors.
"""
