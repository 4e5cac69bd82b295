"""The backend of a project that runs as Deployments and Jobs, and the session with the API server that it needs.

Its work is done by coroutines that get a ``Session``. ``backend`` calls them from the commands' threads.
``deploying``, which loads the builders and the whole pipeline, is imported only if something has to change.
"""
