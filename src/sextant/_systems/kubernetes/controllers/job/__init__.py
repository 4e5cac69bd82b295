"""The Job controller: runs pods to completion and counts each exactly once.

A pod keeps a tracking finalizer until it is counted. Its UID is first recorded in the status as uncounted; once the
finalizer is removed, a second write adds it to the counters. A crash in between neither loses nor double-counts a pod.
Upstream counterpart: ``pkg/controller/job``.
"""
