"""The backend of a project that runs as Deployments and Jobs.

Its work is done by coroutines that get a ``cluster.Session``, and that ``backend`` calls from the commands' threads.
``deploying``, which loads the builders and the whole pipeline, is imported only if something has to change.
"""
