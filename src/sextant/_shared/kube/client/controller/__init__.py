"""The reconciler framework for writing controllers and operators.

A key is never reconciled concurrently, a failed key is retried with backoff, and reconciling starts only after all
caches have synced. It is level-triggered: the reconcile function gets a key or an object, never the event, and must
read the current state. Upstream counterpart: controller-runtime.
"""
