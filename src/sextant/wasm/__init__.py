"""WebAssembly support: one shared engine with limits on time, memory and output.

The interfaces live with their users: ``policies`` (Kubewarden), ``telemetry`` (otelwasm), ``scheduler`` and
``runtime``.
"""
