"""WebAssembly support: one shared engine with limits on time, memory and output.

The ABIs live with their users: ``addons.admissionpolicy`` (Kubewarden), ``telemetry`` (otelwasm), ``scheduler`` and
``runtime``.
"""
