"""The CronJob controller: creates a Job at each scheduled time.

Upstream counterpart: ``pkg/controller/cronjob``.
"""
