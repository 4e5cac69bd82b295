"""The ``file_storage`` extension: persistent storage for queues and receivers."""
