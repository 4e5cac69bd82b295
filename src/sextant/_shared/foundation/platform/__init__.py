"""What differs between Linux, macOS and Windows, in one module per topic.

Code branches on ``sys.platform``, which mypy follows, so each system's branch is checked against its own library.
"""
