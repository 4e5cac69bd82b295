"""Envoy's configuration messages as TypedDicts, so that mypy checks the field names that the generators write.

Each class has the fields that we use of the protobuf message named in its docstring, in the message's JSON form: enums
and durations are strings. A field that is None is absent. To use another field, add it to
scripts/envoy_types.yaml and run scripts/build_envoy_types.py, which writes these modules from Envoy's descriptors.
"""
