"""Makes the Engine API's create bodies for a Compose project. Upstream counterpart: Compose's ``create.go``.

A service's keys are already in Docker's model (``project.containers.model``). This package fits that model to the
machine and to the user's approvals, and ``planning`` is its entry. An unchanged ``up`` plans too, so only ``approval``
may import asyncio.
"""
