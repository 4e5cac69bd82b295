"""An inference server for ONNX models with the Open Inference Protocol. Upstream counterparts: Triton and KServe.

A request goes from ``protocol`` to the ``catalogue``, which picks a model version, and on to one of the ``workers``.
Models come from a ``repository`` on disk or from ``kserve`` objects; ``frames`` feeds them from a camera.
"""
