"""A server of ONNX models by the Open Inference Protocol. Upstream counterparts: Triton and KServe.

A request goes from ``protocol`` to the ``catalogue``, which picks a version, and on to one of the ``runners``.
Models come from a ``repository`` on disk or from ``kserve`` objects; ``frames`` feeds them from a camera.
"""
